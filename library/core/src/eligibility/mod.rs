//! Whether this replica may vote, campaign and lead, and whose messages it accepts.
//!
//! [`MemberStatus`] lists the cases, and [`Common::rights`] maps each case to a role in elections.
//!
//! - `instance.rs`, `admission.rs` and `incarnation.rs` identify the cluster, the data directories
//!   and the processes, and filter messages accordingly.
//! - `bootstrap.rs` and `removal.rs` cover the start and the end of a membership.
//! - `readmission.rs`, `lost_entries.rs`, `divergence.rs`, `rollback.rs` and `duplicate.rs` cover
//!   data loss.

mod admission;
mod bootstrap;
mod divergence;
mod duplicate;
mod incarnation;
mod instance;
mod lost_entries;
mod readmission;
mod removal;
mod rollback;

use alloc::collections::BTreeSet;

use crate::raft::Common;
use crate::{HardState, LogId, ReplicaId};
pub(crate) use admission::Peer;
pub use instance::InstanceId;
pub use readmission::DEMOTION_SILENCE;

/// The status of this replica in its cluster. The last three cases are persisted in [`HardState`],
/// and the others are derived again after a restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum MemberStatus {
    /// No committed membership has included this replica yet.
    Joining,
    /// An initial member without data is checking whether its cluster already exists. It waits
    /// until the `silent` members have replied, a leader contacts it, or `until` has passed.
    Bootstrapping {
        silent: BTreeSet<ReplicaId>,
        until: u64,
    },
    /// A committed membership has included this replica.
    Member,
    /// The membership with this version removed this replica. A later one may add it again.
    Removed { version: u64 },
    /// The membership with this version binds this replica's id to an earlier data directory.
    Wiped { version: u64 },
    /// The leader's entry at this position conflicts with a locally committed entry.
    Diverged { at: LogId },
    /// The data directory is an outdated copy.
    RolledBack,
}

/// What a replica may do in elections.
#[derive(PartialEq)]
enum Rights {
    None,
    Vote,
    VoteAndCampaign,
}

impl MemberStatus {
    pub(crate) fn new(hard_state: &HardState) -> Self {
        match (hard_state.diverged_at, hard_state.replaced_in) {
            _ if hard_state.is_rolled_back => Self::RolledBack,
            (Some(at), _) => Self::Diverged { at },
            (None, Some(version)) => Self::Wiped { version },
            (None, None) => Self::Joining,
        }
    }

    pub(crate) fn replaced_in(&self) -> Option<u64> {
        let Self::Wiped { version } = *self else {
            return None;
        };
        Some(version)
    }

    /// Returns whether the replica has permanently stopped participating in the cluster.
    pub(crate) fn is_halted(&self) -> bool {
        matches!(self, Self::Diverged { .. } | Self::RolledBack)
    }

    pub(crate) fn diverged_at(&self) -> Option<LogId> {
        let Self::Diverged { at } = *self else {
            return None;
        };
        Some(at)
    }
}

impl Common {
    /// The role is irrelevant here, because even a learner or a witness may have the only
    /// up-to-date log. A replica that is unaware of its removal also campaigns, until a reply
    /// notifies it.
    fn rights(&self) -> Rights {
        let membership = self.log.membership();
        let own = membership.member(self.config.id);
        // The log or the state may still describe an earlier data directory with this id, which
        // may even have been the only voter.
        let is_of_another =
            own.is_some_and(|member| !member.matches_directory(self.config.directory_id));
        match self.status {
            MemberStatus::Joining if own.is_none() => Rights::Vote,
            MemberStatus::Joining | MemberStatus::Member if is_of_another => Rights::Vote,
            MemberStatus::Removed { version } if version > membership.version => Rights::Vote,
            MemberStatus::Joining | MemberStatus::Member | MemberStatus::Removed { .. } => {
                Rights::VoteAndCampaign
            }
            // The log includes the demotion of the old directory. This replica may be promoted
            // before it learns that its own binding is committed.
            MemberStatus::Wiped { .. } if self.is_bound_by(membership) => Rights::VoteAndCampaign,
            // An earlier data directory with this id may already have voted.
            MemberStatus::Bootstrapping { .. } | MemberStatus::Wiped { .. } => Rights::None,
            MemberStatus::Diverged { .. } | MemberStatus::RolledBack => Rights::None,
        }
    }

    pub(crate) fn may_vote(&self) -> bool {
        self.rights() != Rights::None
    }

    /// Returns whether this replica may request votes, which it does not while its disk is stalled.
    pub(crate) fn may_campaign(&self) -> bool {
        let election = self.config.timing.election_nanos();
        let hangs = |since| self.now.monotonic.saturating_sub(since) >= election;
        self.rights() == Rights::VoteAndCampaign && !self.disk.busy_since.is_some_and(hangs)
    }

    /// Returns whether this replica is a voter with a state machine and free disk space. Any other
    /// replica transfers leadership as soon as it is elected (see `transfer.rs`).
    ///
    /// A replica counts as a voter until its removal is committed, because it may be the only one
    /// that has that entry (thesis §4.2.2).
    pub(crate) fn is_eligible_to_lead(&self) -> bool {
        let (id, log) = (self.config.id, &self.log);
        let votes = log.membership().is_voter(id) || log.membership_at(self.committed).is_voter(id);
        votes && !self.config.witness && self.has_disk_space && !self.is_apply_paused
    }
}
