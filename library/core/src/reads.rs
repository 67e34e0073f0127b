//! Linearizable reads that bypass the log (ReadIndex, thesis §6.4).
//!
//! The leader confirms all pending reads with one heartbeat round that starts after they arrived. A
//! follower requests a read index from the leader, with one request for all its pending reads.

use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::leader::Leader;
use crate::message::Body;
use crate::queries::LeaderQuery;
use crate::raft::Common;
use crate::{Rejection, ReplicaId, codec_enum, codec_struct};

/// The maximum number of reads that can wait for the next round.
const WAITING_MAX: usize = 1 << 16;

/// A request that needs a read index.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Reader {
    /// A read on this replica.
    Local { ticket: u64 },
    /// A follower's [`Body::ReadIndex`] request.
    Follower { id: ReplicaId, number: u64 },
    /// A leader query ([`Body::Query`]).
    LeaderQuery {
        from: ReplicaId,
        number: u64,
        query: Bytes,
    },
}

codec_enum! {
    Reader as "reader" { Local { ticket } = 0, Follower { id, number } = 1, LeaderQuery { from, number, query } = 2 }
}

/// The reads that are waiting for a read index. Reads are processed in rounds. On the leader, a
/// round consists of one heartbeat to each follower. On a follower, it consists of one request to
/// the leader.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Reads {
    /// Reads that are waiting for the next round.
    waiting: Vec<Reader>,
    /// Reads in the current round.
    in_round: Vec<Reader>,
    /// The unique number of the current round. The leader includes it in every request.
    pub(crate) number: u64,
    /// The commit index at the start of the round, which becomes the read index.
    index: u64,
    /// Whether the follower's request must be sent again.
    is_repeat_due: bool,
}

codec_struct! {
    Reads { waiting, in_round, number, index, is_repeat_due }
}

impl Reads {
    /// Queues a request for the next round. If the queue is full, the request is dropped and
    /// eventually times out.
    pub(crate) fn add(&mut self, reader: Reader) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push(reader);
        }
    }

    fn begin_round(&mut self, number: u64, index: u64) {
        self.number = number;
        self.index = index;
        self.in_round = mem::take(&mut self.waiting);
    }

    /// Requeues local reads after a leader change. Followers resend their own requests.
    pub(crate) fn restart(&mut self) {
        self.waiting.append(&mut self.in_round);
        self.waiting
            .retain(|reader| matches!(reader, Reader::Local { .. }));
    }

    /// Schedules a retry, because the follower's request or its reply may have been lost.
    pub(crate) fn repeat_request(&mut self) {
        self.is_repeat_due = !self.in_round.is_empty();
    }
}

impl Leader {
    /// Handles a follower's request for a read index.
    pub(crate) fn handle_read_index(&mut self, common: &mut Common, id: ReplicaId, number: u64) {
        if self.progress.contains_key(&id) {
            let reader = Reader::Follower { id, number };
            common.reads.add(reader);
        }
    }

    // ANCHOR: begin_read_round
    /// Starts the next round of read confirmation once the previous round is complete. While the
    /// leader holds a valid lease, it confirms reads without a round.
    pub(crate) fn begin_read_round(&mut self, common: &mut Common) {
        // A new leader's commit index may be stale until it has committed an entry from its own
        // term.
        let knows_committed = common.committed >= self.term_start;
        if common.reads.waiting.is_empty() || !knows_committed {
            return;
        }
        if self.has_lease(common) {
            let reads = &mut common.reads;
            reads.in_round.append(&mut reads.waiting);
            common.report_read_index(common.committed);
        } else if common.reads.in_round.is_empty() {
            let number = common.outbox.next_number();
            common.reads.begin_round(number, common.committed);
            for &peer in self.progress.keys() {
                common.send_heartbeat(peer);
            }
            self.confirm_reads(common);
        }
    }
    // ANCHOR_END: begin_read_round

    /// Returns whether the lease promises of a quorum are still valid (thesis §6.4.1).
    ///
    /// Sending TimeoutNow invalidates the lease for the rest of the term, because followers may
    /// vote for the target of a leadership transfer despite their promises.
    fn has_lease(&self, common: &Common) -> bool {
        common.config.leases.is_some()
            && self.last_transferee.is_none()
            && common.now.monotonic
                < self.reached_by_quorum(common, u64::MAX, |peer| peer.lease_until)
    }

    /// Completes the current round if a quorum has acknowledged it.
    pub(crate) fn confirm_reads(&mut self, common: &mut Common) {
        let round = common.reads.number;
        let has_reads = !common.reads.in_round.is_empty();
        if has_reads && self.reached_by_quorum(common, round, |peer| peer.read_round) >= round {
            common.report_read_index(common.reads.index);
        }
    }
}

impl Common {
    pub(crate) fn read(&mut self, ticket: u64) {
        let rejection = if self.config.witness {
            Rejection::Witness
        } else if self.reads.waiting.len() >= WAITING_MAX {
            // Without a limit, pending reads would accumulate if this replica could receive
            // messages from the leader but not send any.
            Rejection::Busy
        } else {
            return self.reads.waiting.push(Reader::Local { ticket });
        };
        self.out.reads.push((ticket, Err(rejection)));
    }

    /// Sends a follower's request for a read index, if the previous request has completed or must
    /// be retried.
    pub(crate) fn request_read_index(&mut self) {
        let Some(leader) = self.leader else { return };
        if self.reads.in_round.is_empty() && !self.reads.waiting.is_empty() {
            self.reads.begin_round(self.outbox.next_number(), 0);
        } else if !self.reads.is_repeat_due {
            return;
        }
        self.reads.is_repeat_due = false;
        self.send(leader, Body::ReadIndex(self.reads.number));
        self.schedule_heartbeat();
    }

    pub(crate) fn handle_read_index_reply(&mut self, number: u64, index: u64) {
        if number == self.reads.number {
            self.update_committed(index);
            self.report_read_index(index);
        }
    }

    /// Delivers the read index to all requests in the current round. Each replica serves its own
    /// reads once it has applied that index.
    fn report_read_index(&mut self, index: u64) {
        for reader in mem::take(&mut self.reads.in_round) {
            match reader {
                Reader::Local { ticket } => self.out.reads.push((ticket, Ok(index))),
                Reader::Follower { id, number } => {
                    self.send(id, Body::ReadIndexReply { number, index });
                }
                Reader::LeaderQuery {
                    from,
                    number,
                    query,
                } => self.out.queries.push(LeaderQuery {
                    from,
                    number,
                    term: self.term,
                    index,
                    time: self.log.time.max(self.now.wall),
                    query,
                }),
            }
        }
    }
}
