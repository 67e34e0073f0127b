//! The cluster version, which determines how the state machine behaves during a rolling upgrade.
//!
//! The version is derived only from the log, so it changes at the same index on every replica:
//!
//! 1. The first leader appends its own version before any other entry except no-ops and the first
//!    membership. Without that entry, the cluster starts at version 0.
//! 2. A member that restarts with a different binary reports the version that it now supports.
//! 3. Once all members except witnesses support a higher version, each member confirms by repeating
//!    its report, and the last confirmation raises the cluster version. The earlier report is not
//!    enough, because the member may have been downgraded since. Any change to a member's version
//!    or to the membership starts a new round of confirmations.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use little_raft_core::{Codec, Entry, EntryKind, Membership, ReplicaId, codec_enum, codec_struct};

/// The version of the membership with which the first leader starts its term.
pub(crate) const FIRST_MEMBERSHIP: u64 = 2;

/// The payload of an entry of kind [`EntryKind::Version`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionCommand {
    /// Sets the version of a new cluster. It has no effect once the cluster has a version.
    Initial(u32),
    Report(Report),
}

/// The highest version that a member supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    id: ReplicaId,
    directory_id: u64,
    version: u32,
    /// The latest round that the member has applied.
    round: u64,
}

/// The cluster version and the progress of an upgrade. It is part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// `None` while the log contains only no-ops and the first membership.
    cluster: Option<u32>,
    /// All members except witnesses. The members are stored here because the initial membership is
    /// not available while the log is being replayed.
    members: BTreeMap<ReplicaId, Support>,
    /// The index at which the current round of confirmations started.
    round: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Support {
    /// Only reports from this data directory count.
    directory_id: Option<u64>,
    /// The last reported version, or 0.
    version: u32,
    /// The last round that the member has confirmed.
    round: u64,
}

codec_enum! {
    VersionCommand as "version command" { Initial(version) = 0, Report(report) = 1 }
}

codec_struct! {
    Report { id, directory_id, version, round }
    Versions { cluster, members, round }
    Support { directory_id, version, round }
}

impl Versions {
    /// Returns the state of a new cluster that continues at `version`.
    pub fn starting_at(version: u32) -> Self {
        Self {
            cluster: Some(version),
            ..Self::default()
        }
    }

    /// Returns the version that is in effect.
    pub fn cluster(&self) -> u32 {
        self.cluster.unwrap_or(0)
    }

    /// Returns the members that block the next upgrade. The result is empty if no member supports a
    /// higher version yet.
    pub fn blockers(&self) -> Vec<ReplicaId> {
        let is_upgraded = |member: &Support| member.version > self.cluster();
        if !self.members.values().any(is_upgraded) {
            return Vec::new();
        }
        let blocks = |member: &Support| match self.next() {
            Some(_) => member.round != self.round,
            None => !is_upgraded(member),
        };
        let blockers = self.members.iter().filter(|(_, member)| blocks(member));
        blockers.map(|(id, _)| *id).collect()
    }

    /// Returns whether [`VersionCommand::Initial`] would still take effect.
    pub(crate) fn is_unset(&self) -> bool {
        self.cluster.is_none()
    }

    /// Returns the report that a replica whose binary supports `version` still has to propose.
    pub(crate) fn missing_report(
        &self,
        id: ReplicaId,
        directory_id: u64,
        version: u32,
    ) -> Option<Report> {
        let member = self.members.get(&id)?;
        let has_changed = member.version.max(self.cluster()) != version;
        let must_confirm = self.next().is_some() && member.round != self.round;
        let is_bound = member.directory_id == Some(directory_id);
        (is_bound && (has_changed || must_confirm)).then_some(Report {
            id,
            directory_id,
            version,
            round: self.round,
        })
    }

    /// Applies the next entry of any kind. Returns `None` if its payload cannot be decoded.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Option<()> {
        let index = entry.position.index;
        match entry.kind {
            EntryKind::Noop => return Some(()),
            EntryKind::Membership => {
                let membership = entry.membership()?;
                self.set_members(index, &membership);
                if membership.version == FIRST_MEMBERSHIP {
                    return Some(());
                }
            }
            EntryKind::Version => match VersionCommand::from_bytes(entry.payload.clone()).ok()? {
                VersionCommand::Initial(version) => self.cluster = self.cluster.or(Some(version)),
                VersionCommand::Report(report) => self.record(index, report),
            },
            _ => {}
        }
        self.cluster.get_or_insert(0);
        Some(())
    }

    fn set_members(&mut self, index: u64, membership: &Membership) {
        let full = membership.members.iter().filter(|member| !member.witness);
        let members = full.map(|member| {
            // If the member's data directory has changed, its binary may have changed too.
            let known = self.members.get(&member.id).copied();
            let known = known.filter(|known| known.directory_id == member.directory_id);
            let new = Support {
                directory_id: member.directory_id,
                ..Support::default()
            };
            (member.id, known.unwrap_or(new))
        });
        self.members = members.collect();
        self.round = index;
    }

    fn record(&mut self, index: u64, report: Report) {
        let member = self.members.get_mut(&report.id);
        let Some(member) = member.filter(|member| member.directory_id == Some(report.directory_id))
        else {
            return;
        };
        member.round = member.round.max(report.round);
        if member.version != report.version {
            member.version = report.version;
            self.round = index;
        }
        if self
            .members
            .values()
            .all(|member| member.round == self.round)
        {
            self.cluster = self.next().or(self.cluster);
        }
    }

    /// Returns the highest version that all members have reported, if it is not in effect yet.
    fn next(&self) -> Option<u32> {
        let supported = self.members.values().map(|member| member.version).min();
        supported.filter(|version| *version > self.cluster())
    }
}
