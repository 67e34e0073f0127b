//! Witnesses: voters without a state machine.
//!
//! A witness keeps committed entries until they are durable on enough full replicas that every
//! majority includes at least one of those replicas. The witness then discards the entries without
//! taking a snapshot, so it stores little more than its vote and the most recent entries.
//!
//! A witness is elected only if no other replica has an equally up-to-date log. Once elected, the
//! witness brings the other replicas up to date and transfers leadership to a full replica (see
//! `thesis/transfer.rs`).

use alloc::vec::Vec;

use crate::figure2::leader::{Peers, member_value};
use crate::figure2::server::Server;
use crate::message::Body;
use crate::thesis::catch_up::has_caught_up;
use crate::thesis::snapshot;
use crate::{ChangeError, EntryKind, Index, LogId, MemberId, Membership, Proposal};

/// The index up to which a follower may discard its entries, which is zero unless it is a witness.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Compaction(Index);

impl Compaction {
    pub(crate) fn index(&self) -> Index {
        self.0
    }
}

/// Computes the index up to which each witness may discard its entries. The index is sent with the
/// next AppendEntries request.
///
/// The index does not depend on the witness's acknowledgments, because a witness with a full disk
/// cannot persist a new term and therefore cannot acknowledge any entries to a new leader.
pub(crate) fn update_compactions(server: &Server, peers: &mut Peers) {
    let members = server.membership();
    let durable = member_value(server, peers, server.log.durable_index(), |peer| peer.match_index);
    let on_full_replicas = members.reached_by_enough_full_replicas(durable);
    // The index does not overtake a full replica that has caught up. Under steady writes, a distant
    // one would otherwise never count in `check_successor`.
    let slowest = peers
        .iter()
        .filter(|(id, peer)| !members.is_witness(id.replica) && peer.is_caught_up(server))
        .map(|(_, peer)| peer.match_index)
        .fold(server.commit_index, Index::min);
    for (id, peer) in peers {
        if members.is_witness(id.replica) {
            peer.compaction = Compaction(on_full_replicas.min(slowest.max(peer.compaction.0)));
        }
    }
}

/// On a witness, discards the entries up to `index` that are committed and locally durable.
pub(crate) fn compact(server: &mut Server, index: Index) {
    if server.config.witness && index > server.log.base_index() {
        server.apply_committed();
        snapshot::compact(server, index.min(server.last_applied));
    }
}

/// Sends a witness the metadata of a snapshot at `index`, in place of the snapshot.
pub(crate) fn send_metadata(server: &mut Server, to: MemberId, index: Index) {
    if index <= server.last_applied {
        let base = server.log.base_at(index);
        server.send(to, Body::BeginLogAfter(base.into()));
    }
}

/// Returns whether this replica is a witness, and the result of `proposal` needs a state machine.
pub(crate) fn rejects(server: &Server, proposal: &Proposal) -> bool {
    server.config.witness && !matches!(proposal.kind, EntryKind::Membership | EntryKind::Noop)
}

/// Returns whether this replica is a witness with an empty log. It must not be elected, because the
/// first entry contains the leader's initial state.
pub(crate) fn lacks_initial_state(server: &Server) -> bool {
    server.config.witness && server.log.last_index() == Index::ZERO
}

/// Returns whether this replica is a witness that has discarded entries after `last`, and therefore
/// cannot bring a replica whose log ends there up to date.
pub(crate) fn has_discarded_after(server: &Server, last: LogId) -> bool {
    server.config.witness && server.log.base_index() > last.index()
}

/// Checks that enough full replicas of `next` have caught up, and have the entries up to `index`.
/// This matters only if there are voting witnesses, because a witness may have discarded entries
/// that other replicas lack.
///
/// Normally, two full replicas must have all entries. One is sufficient if the new membership has
/// only one full replica, or if fewer than two full replicas had all entries before the change. The
/// second exception allows a failed replica to be removed.
pub(crate) fn check_successor(
    server: &Server,
    peers: &Peers,
    next: &Membership,
    index: Index,
) -> Result<(), ChangeError> {
    let discarded = peers.values().map(|peer| peer.compaction.0);
    let discarded = discarded.max().unwrap_or(Index::ZERO);
    let full_replicas = |members: &Membership| -> Vec<MemberId> {
        let voters = members.voting_ids();
        voters.filter(|id| members.may_lead(*id)).collect()
    };
    let count_ready = |full: &[MemberId], index| {
        let is_ready = |id: &&MemberId| has_caught_up(server, peers, **id, discarded.max(index));
        full.iter().filter(is_ready).count()
    };
    let before = full_replicas(server.membership());
    let after = full_replicas(next);
    let needed = after.len().min(count_ready(&before, Index::ZERO)).clamp(1, 2);
    if after.len() < next.voting_ids().count() && count_ready(&after, index) < needed {
        return Err(ChangeError::NoEligibleLeader);
    }
    Ok(())
}
