//! Linearizable reads that bypass the log (ReadIndex, thesis §6.4).
//!
//! The leader confirms all pending reads with one heartbeat round that starts after they arrived. A
//! follower requests a read index from the leader, with one request for all its pending reads.
//! On a slow network, rounds overlap, so that a read does not wait for an earlier round.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::leader::Leader;
use crate::message::Body;
use crate::queries::LeaderQuery;
use crate::raft::Common;
use crate::{MemberId, Rejection};

/// The maximum number of reads that can wait for a read index.
const READS_MAX: usize = 1 << 16;
/// The maximum number of overlapping rounds. They are spread over one election timeout.
const ROUNDS_MAX: usize = 64;

/// A request that needs a read index.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Reader {
    /// A read on this replica.
    Local { ticket: u64 },
    /// A follower's [`Body::ReadIndex`] request.
    Follower { id: MemberId, number: u64 },
    /// A leader query ([`Body::Query`]).
    LeaderQuery {
        from: MemberId,
        number: u64,
        query: Bytes,
    },
}

/// The reads that are waiting for a read index. Reads are processed in rounds. On the leader, a
/// round consists of one heartbeat to each follower. On a follower, it consists of one request to
/// the leader.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Reads {
    /// Reads that are waiting for the next round.
    waiting: Vec<Reader>,
    /// The unconfirmed rounds, oldest first.
    rounds: VecDeque<Round>,
    /// The unique number of the latest round. The leader includes it in every request.
    pub(crate) number: u64,
    /// When the latest round began.
    pub(crate) began_at: u64,
    /// Whether the follower's request must be sent again.
    is_repeat_due: bool,
}

#[derive(Clone, Debug, Hash)]
struct Round {
    number: u64,
    /// The commit index at the start of the round, which becomes the leader's read index.
    index: u64,
    readers: Vec<Reader>,
}

impl Reads {
    /// Queues a request for the next round. If the queue is full, the request is dropped and
    /// eventually times out.
    pub(crate) fn add(&mut self, reader: Reader) {
        if !self.is_full() {
            self.waiting.push(reader);
        }
    }

    fn is_full(&self) -> bool {
        let in_rounds: usize = self.rounds.iter().map(|round| round.readers.len()).sum();
        self.waiting.len() + in_rounds >= READS_MAX
    }

    /// Takes the oldest round if it did not begin after the round with this `number`.
    fn take_round(&mut self, number: u64) -> Option<Round> {
        self.rounds.front().filter(|round| round.number <= number)?;
        self.rounds.pop_front()
    }

    fn take_all(&mut self) -> Vec<Reader> {
        let in_rounds = self.rounds.drain(..).flat_map(|round| round.readers);
        in_rounds.chain(self.waiting.drain(..)).collect()
    }

    /// Requeues local reads after a leader change. Followers resend their own requests.
    pub(crate) fn restart(&mut self) {
        self.waiting = self.take_all();
        self.waiting
            .retain(|reader| matches!(reader, Reader::Local { .. }));
    }

    /// Schedules a retry, because the follower's request or its reply may have been lost.
    pub(crate) fn repeat_request(&mut self) {
        self.is_repeat_due = !self.rounds.is_empty();
    }
}

impl Leader {
    /// Handles a follower's request for a read index.
    pub(crate) fn handle_read_index(&mut self, common: &mut Common, id: MemberId, number: u64) {
        if self.progress.contains_key(&id) {
            let reader = Reader::Follower { id, number };
            common.reads.add(reader);
        }
    }

    // ANCHOR: begin_read_round
    /// Starts the next round of read confirmation if it is due. While the leader holds a valid
    /// lease, it confirms reads without a round.
    pub(crate) fn begin_read_round(&mut self, common: &mut Common) {
        // A new leader's commit index may be stale until it has committed an entry from its own
        // term.
        let knows_committed = common.committed >= self.term_start;
        if common.reads.waiting.is_empty() || !knows_committed {
            return;
        }
        if self.has_lease(common) {
            let readers = common.reads.take_all();
            common.report_read_index(readers, common.committed);
        } else if common.is_read_round_due() {
            common.add_read_round();
            for (&peer, progress) in &self.progress {
                progress.send_heartbeat(common, peer);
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

    /// Completes the rounds that a quorum has acknowledged.
    pub(crate) fn confirm_reads(&mut self, common: &mut Common) {
        if common.reads.rounds.is_empty() {
            return;
        }
        let confirmed = self.reached_by_quorum(common, u64::MAX, |peer| peer.read_round);
        while let Some(round) = common.reads.take_round(confirmed) {
            common.report_read_index(round.readers, round.index);
        }
    }
}

impl Common {
    pub(crate) fn read(&mut self, ticket: u64) {
        let rejection = if self.config.witness {
            Rejection::Witness
        } else if self.reads.is_full() {
            // Without a limit, pending reads would accumulate if this replica could receive
            // messages from the leader but not send any.
            Rejection::Busy
        } else {
            return self.reads.waiting.push(Reader::Local { ticket });
        };
        self.out.reads.push((ticket, Err(rejection)));
    }

    /// Returns when the waiting reads get a round even if the previous one is still unconfirmed.
    pub(crate) fn next_read_round_at(&self) -> Option<u64> {
        let reads = &self.reads;
        let may_overlap =
            !reads.waiting.is_empty() && (1..ROUNDS_MAX).contains(&reads.rounds.len());
        may_overlap.then(|| reads.began_at + self.election_timeout() / ROUNDS_MAX as u64)
    }

    fn is_read_round_due(&self) -> bool {
        match self.next_read_round_at() {
            Some(at) => at <= self.now.monotonic,
            None => self.reads.rounds.is_empty() && !self.reads.waiting.is_empty(),
        }
    }

    fn add_read_round(&mut self) {
        let reads = &mut self.reads;
        (reads.number, reads.began_at) = (self.outbox.next_number(), self.now.monotonic);
        reads.rounds.push_back(Round {
            number: reads.number,
            index: self.committed,
            readers: mem::take(&mut reads.waiting),
        });
    }

    /// Sends a follower's request for a read index, if a round or a retry is due.
    pub(crate) fn request_read_index(&mut self) {
        let Some(leader) = self.leader else { return };
        if self.is_read_round_due() {
            self.add_read_round();
        } else if !self.reads.is_repeat_due {
            return;
        }
        self.reads.is_repeat_due = false;
        self.send(leader, Body::ReadIndex(self.reads.number));
        self.schedule_heartbeat();
    }

    /// Completes a round and all earlier ones, whose reads also arrived before the request.
    pub(crate) fn handle_read_index_reply(&mut self, number: u64, index: u64) {
        if self.reads.rounds.iter().any(|round| round.number == number) {
            self.update_committed(index);
            while let Some(round) = self.reads.take_round(number) {
                self.report_read_index(round.readers, index);
            }
        }
    }

    /// Delivers the read index. Each replica serves its own reads once it has applied that index.
    fn report_read_index(&mut self, readers: Vec<Reader>, index: u64) {
        for reader in readers {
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
