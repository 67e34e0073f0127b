//! Linearizable reads without writing to the log (thesis, section 6.4).
//!
//! The leader confirms all waiting reads by one round of heartbeats that begins after they arrived. A follower asks the
//! leader for the read index, with one request for all its waiting reads. Upholds rule 8.

use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::leader::Leader;
use crate::message::Body;
use crate::questions::Question;
use crate::raft::Common;
use crate::{Refusal, ReplicaId, codec_enum, codec_struct};

/// The most reads that may wait for the next round.
const WAITING_MAX: usize = 1 << 16;

/// Something that needs a read index.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Reader {
    /// A caller of this replica.
    Local { ticket: u64 },
    /// A follower, by a [`Body::ReadIndex`] with this number.
    Follower { id: ReplicaId, number: u64 },
    /// A replica that asks this leader's state machine, by a [`Body::Ask`] with this number.
    Question {
        from: ReplicaId,
        number: u64,
        question: Bytes,
    },
}

codec_enum! {
    Reader as "reader" { Local { ticket } = 0, Follower { id, number } = 1, Question { from, number, question } = 2 }
}

/// The reads that wait for a read index. On a leader, a round is a round of heartbeats; on a follower, it is a request
/// to the leader.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Reads {
    /// Reads that wait for the next round.
    waiting: Vec<Reader>,
    /// Reads of the current round.
    in_round: Vec<Reader>,
    /// The number of the current round. Every request of a leader carries it. No number is used twice.
    pub(crate) number: u64,
    /// The committed index when the round began: the reads must see it.
    index: u64,
    /// Whether the follower's request must be sent again.
    is_repeat_due: bool,
}

codec_struct! {
    Reads { waiting, in_round, number, index, is_repeat_due }
}

impl Reads {
    /// Lets somebody wait for the next round. Rule 12: beyond the bound, the wait is over by its time limit.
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

    /// There is a new leader, so all reads wait for its first round. Followers ask again by themselves.
    pub(crate) fn restart(&mut self) {
        self.waiting.append(&mut self.in_round);
        self.waiting
            .retain(|reader| matches!(reader, Reader::Local { .. }));
    }

    /// The follower's request or its reply may be lost.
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

    /// Begins the next round if the previous one is confirmed. With a lease, no round is necessary.
    pub(crate) fn begin_read_round(&mut self, common: &mut Common) {
        // Rule 8: a leader knows what is committed only after it has committed an entry of its own term.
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

    /// Whether a quorum has promised to vote for nobody else at this time (thesis, section 6.4.1).
    ///
    /// After a TimeoutNow there is no lease in this term, because promises don't hold against that candidate.
    fn has_lease(&self, common: &Common) -> bool {
        common.config.leases.is_some()
            && self.last_transferee.is_none()
            && common.now.monotonic
                < self.reached_by_quorum(common, u64::MAX, |peer| peer.lease_until)
    }

    /// Confirms the reads of the current round if a quorum has answered it.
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
        let refusal = if self.config.witness {
            Refusal::Witness
        } else if self.reads.waiting.len() >= WAITING_MAX {
            // Rule 12: if the leader's messages arrive but this replica's don't, reads would collect forever.
            Refusal::Busy
        } else {
            return self.reads.waiting.push(Reader::Local { ticket });
        };
        self.out.reads.push((ticket, Err(refusal)));
    }

    /// On a follower: asks the leader for a read index if the previous request is answered, or must be repeated.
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

    /// Reports the read index of the current round. Each replica serves its own reads, once it has applied that index.
    fn report_read_index(&mut self, index: u64) {
        for reader in mem::take(&mut self.reads.in_round) {
            match reader {
                Reader::Local { ticket } => self.out.reads.push((ticket, Ok(index))),
                Reader::Follower { id, number } => {
                    self.send(id, Body::ReadIndexReply { number, index });
                }
                Reader::Question {
                    from,
                    number,
                    question,
                } => self.out.questions.push(Question {
                    from,
                    number,
                    term: self.term,
                    index,
                    time: self.log.time.max(self.now.wall),
                    question,
                }),
            }
        }
    }
}
