//! The standing of this replica in its group: as a newcomer, at the first start, after its removal, or with a wiped or restored disk.
//!
//! [`Standing`] has the cases, and [`Common::rights`] says what each may do. A replica that has lost entries keeps its standing, and votes
//! as if it still had them (`loss.rs`).
//!
//! `admission.rs` and `boot.rs` decide whose messages count. A member whose disk was wiped can't take part in any way, because
//! the others ignore it, and it ignores what is meant for its old directory. It can only ask to be renewed. All others
//! follow the leader and acknowledge entries.

mod admission;
mod boot;
mod bootstrap;
mod divergence;
mod loss;
mod removal;
mod renewal;

use alloc::collections::BTreeSet;

pub(crate) use admission::Peer;
pub use renewal::RENEWAL_SILENCE;

use crate::raft::Common;
use crate::{HardState, Position, ReplicaId, codec_enum};

/// The standing of a replica. [`HardState`] keeps the last two cases, and a start finds the others again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Standing {
    /// No committed membership has contained this replica yet.
    Joining,
    /// It is an initial member without data, and asks whether its group exists already (`bootstrap.rs`). It waits until the `silent`
    /// members have answered, a leader speaks, or the time `until` has come.
    Bootstrapping {
        silent: BTreeSet<ReplicaId>,
        until: u64,
    },
    /// A committed membership has contained it.
    Member,
    /// The membership of this version has removed it (`removal.rs`). A later one may add it again.
    Removed { version: u64 },
    /// The membership of this version has its id for another data directory (`bootstrap.rs`). It waits for its renewal (`renewal.rs`).
    Wiped { version: u64 },
    /// It has committed another entry than its leader has at this position (`divergence.rs`). An operator must decide.
    Diverged { at: Position },
}

codec_enum! {
    Standing as "standing" {
        Joining = 0, Bootstrapping { silent, until } = 1, Member = 2, Removed { version } = 3, Wiped { version } = 4, Diverged { at } = 5
    }
}

/// The part that a replica may take in elections.
#[derive(PartialEq)]
enum Rights {
    None,
    Vote,
    VoteAndCampaign,
}

impl Standing {
    pub(crate) fn new(hard_state: &HardState) -> Self {
        match (hard_state.diverged_at, hard_state.replaced_in) {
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

    pub(crate) fn diverged_at(&self) -> Option<Position> {
        let Self::Diverged { at } = *self else {
            return None;
        };
        Some(at)
    }
}

impl Common {
    /// The role doesn't matter here: only the replica with the newest log can be elected, and that may be one that isn't able to lead. A
    /// replica that doesn't know of its removal campaigns, too, until a reply tells it.
    fn rights(&self) -> Rights {
        let membership = self.log.membership();
        let own = membership.member(self.config.id);
        // A replica that has joined under a former member's id gets that one's memberships first. It may be the only voter in one.
        let is_of_another = self.config.has_joined
            && own.is_some_and(|member| !member.may_be(self.config.directory_id));
        match self.standing {
            Standing::Joining if own.is_none() => Rights::Vote,
            Standing::Joining | Standing::Member if is_of_another => Rights::Vote,
            Standing::Removed { version } if version > membership.version => Rights::Vote,
            Standing::Joining | Standing::Member | Standing::Removed { .. } => {
                Rights::VoteAndCampaign
            }
            // Its log has the end of the old directory's vote. It may be promoted before it hears that its own binding is committed.
            Standing::Wiped { .. } if self.is_bound_by(membership) => Rights::VoteAndCampaign,
            // The group may know its id by another data directory, which may have voted (rule 13).
            Standing::Bootstrapping { .. } | Standing::Wiped { .. } => Rights::None,
            Standing::Diverged { .. } => Rights::None,
        }
    }

    pub(crate) fn may_vote(&self) -> bool {
        self.rights() != Rights::None
    }

    /// Whether this replica may ask for votes. It doesn't while its disk hangs.
    pub(crate) fn may_campaign(&self) -> bool {
        let election = self.config.timing.election_nanos();
        let hangs = |since| self.now.monotonic.saturating_sub(since) >= election;
        self.rights() == Rights::VoteAndCampaign && !self.disk.busy_since.is_some_and(hangs)
    }

    /// Whether this replica can serve as a leader: it votes, has a state machine, and has room on its disk. Otherwise it
    /// transfers leadership as soon as it is elected (`transfer.rs`).
    ///
    /// Until its removal is committed, it counts as a voter. It may be the only one with that entry (thesis, section 4.2.2).
    pub(crate) fn is_eligible_to_lead(&self) -> bool {
        let (id, log) = (self.config.id, &self.log);
        let votes = log.membership().is_voter(id) || log.membership_at(self.committed).is_voter(id);
        votes && !self.config.witness && self.has_disk_space
    }
}
