//! Proposes the entries that determine the cluster version. The rules are described in
//! `machine/versions/mod.rs`.

use little_raft_core::{Codec, EntryKind, Now, State};

use super::Engine;
use crate::after;
use crate::machine::versions::{FIRST_MEMBERSHIP, Report, VersionCommand, Versions};
use crate::raw::RawStateMachine;

/// The version that this replica supports, and its progress in reporting that version.
#[derive(Default)]
pub(super) struct VersionReporter {
    /// The highest version that this binary supports.
    binary: u32,
    applied: Versions,
    /// The last term in which this replica, as leader, considered setting the initial version.
    initial_term: u64,
    /// The last version report that was proposed, and the time after which that proposal is assumed
    /// to have been lost.
    proposed: Option<(Report, u64)>,
}

impl<M: RawStateMachine> Engine<M> {
    /// Sets the highest version that this binary supports.
    pub(crate) fn support_version(&mut self, version: u32) {
        self.versions.binary = version;
    }

    pub(crate) fn versions_changed(&mut self, versions: Versions) {
        self.proposals.gate.version = versions.cluster();
        self.versions.applied = versions;
    }

    /// Returns the highest version that this replica agrees to. The limit only prevents an
    /// increase.
    fn offered_version(&self) -> u32 {
        let limit = self.config.max_version.max(self.versions.applied.cluster());
        self.versions.binary.min(limit)
    }

    /// Proposes the initial version if this replica is the leader of a new cluster. It must be
    /// called before the leader appends a proposal or sends a message.
    pub(super) fn propose_initial_version(&mut self, now: Now) {
        let version = self.offered_version();
        let (reporter, raft) = (&mut self.versions, &self.raft);
        if version == 0 || reporter.initial_term == raft.term() {
            return;
        }
        if raft.state() == State::Leader {
            reporter.initial_term = raft.term();
            // Once the log contains a membership change, the initial version can no longer be set,
            // even if this replica has not applied that entry yet.
            if reporter.applied.is_unset() && raft.membership().version <= FIRST_MEMBERSHIP {
                let command = VersionCommand::Initial(version);
                self.propose_internal(now, EntryKind::Version, command.to_bytes());
            }
        }
    }

    /// If this replica's version report is missing from the log, returns the report and the time at
    /// which to propose it.
    pub(super) fn next_version_report(&self) -> Option<(Report, u64)> {
        let (reporter, config) = (&self.versions, self.raft.config());
        let applied = &reporter.applied;
        let report =
            applied.missing_report(config.id, config.directory_id, self.offered_version())?;
        // After a restart, the replica reapplies old entries, so its applied state may be far out
        // of date.
        let is_current = self.raft.term_at(self.applied.index) == Some(self.raft.term());
        let repeated = reporter.proposed.filter(|(last, _)| *last == report);
        (is_current && self.raft.leader().is_some()).then(|| repeated.unwrap_or((report, 0)))
    }

    pub(super) fn report_version_if_due(&mut self, now: Now) {
        let next = self.next_version_report();
        if let Some((report, _)) = next.filter(|(_, at)| *at <= now.monotonic) {
            self.versions.proposed = Some((report, after(now, self.raft.election_timeout())));
            let command = VersionCommand::Report(report);
            self.propose_internal(now, EntryKind::Version, command.to_bytes());
        }
    }

    /// Requests a read index if the next proposal is blocked on a version barrier.
    pub(super) fn request_version_barrier(&mut self, now: Now) {
        if self.raft.leader().is_some() && self.proposals.needs_version_barrier() {
            let ticket = self.reads.request_index(now, &mut self.raft);
            self.proposals.gate.requested(ticket);
        }
    }
}
