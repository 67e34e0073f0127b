//! The part of this replica in the group: as a newcomer, as a founder, after its removal, or with an emptied or restored disk.
//!
//! | this replica | may vote | may campaign | until |
//! |---|---|---|---|
//! | founds the group, and has no data (`founding.rs`) | no | no | all founders have answered, a leader speaks, or the wait is over |
//! | has another data directory than its member (`founding.rs`) | no | no | it was removed, and added again |
//! | was removed (`removal.rs`) | yes | no | it was added again |
//! | has lost entries (`loss.rs`) | for who has them | asks for pre-votes only | the leader has sent them again |
//! | has committed entries that its leader lacks (`divergence.rs`) | no | no | an operator decides |
//!
//! `admission.rs` and `boot.rs` decide whose messages count. A member whose disk was emptied can't take part in any way, because
//! the others ignore it, and it ignores what is meant for its old directory. All others follow the leader and acknowledge entries.

mod admission;
mod boot;
mod divergence;
mod founding;
mod loss;
mod removal;

pub(crate) use admission::Peer;

use crate::part::founding::Founding;
use crate::raft::Common;
use crate::{HardState, Position, codec_struct};

/// The reasons that keep this replica from taking part.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Part {
    // As in `HardState`.
    pub(crate) replaced_in: Option<u64>,
    pub(crate) diverged_at: Option<Position>,
    pub(crate) lost_up_to: Option<Position>,
    /// Set while this replica, a founder without data, asks whether its group exists already.
    pub(crate) founding: Option<Founding>,
    /// Whether a committed membership has contained this replica.
    was_member: bool,
    /// The version of the membership that removed this replica, or zero.
    removed_in: u64,
}

codec_struct! {
    Part { replaced_in, diverged_at, lost_up_to, founding, was_member, removed_in }
}

impl Part {
    pub(crate) fn new(hard_state: &HardState) -> Self {
        Self {
            replaced_in: hard_state.replaced_in,
            diverged_at: hard_state.diverged_at,
            lost_up_to: hard_state.lost_up_to,
            ..Self::default()
        }
    }
}

impl Common {
    /// Whether this replica may vote. It may not while its group may know its id by another data directory.
    pub(crate) fn may_vote(&self) -> bool {
        self.part.founding.is_none() && self.part.replaced_in.is_none()
    }

    /// Whether this replica may ask for votes. Its role doesn't matter: only the replica with the newest log can be elected,
    /// and that may be one that isn't fit. A removed replica asks, too, until the reply tells it.
    pub(crate) fn may_campaign(&self) -> bool {
        let is_member = self.log.membership().member(self.config.id).is_some();
        let election = self.config.timing.election_nanos();
        let hangs = |since| self.now.monotonic.saturating_sub(since) >= election;
        (is_member || self.part.was_member)
            && self.may_vote()
            && !self.is_removed()
            && !self.disk.busy_since.is_some_and(hangs)
    }

    /// Whether this replica can serve as a leader: it votes, has a state machine, and has room on its disk. One that isn't
    /// fit hands leadership over at once (`transfer.rs`).
    ///
    /// Until its removal is committed, it counts as a voter. It may be the only one with that entry (thesis, section 4.2.2).
    pub(crate) fn is_fit(&self) -> bool {
        let (id, log) = (self.config.id, &self.log);
        let votes = log.membership().is_voter(id) || log.membership_at(self.committed).is_voter(id);
        votes && !self.config.witness && self.accepting
    }
}
