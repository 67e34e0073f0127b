//! Linearizable reads that bypass the log (ReadIndex, thesis §6.4).
//!
//! The leader confirms all pending reads with one heartbeat round that starts after they arrived. A
//! follower requests a read index from the leader, with one request for all its pending reads.
//! On a slow network, rounds overlap, so that a read does not wait for an earlier round.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::extensions::leases;
use crate::figure2::leader::{Leader, reached_by_quorum};
use crate::figure2::server::Common;
use crate::message::Body;
use crate::{LeaderQuery, MemberId, Raft, Rejection};

/// The maximum number of reads that can wait for a read index.
const READS_MAX: usize = 1 << 16;
/// The maximum number of overlapping rounds. They are spread over one election timeout.
const ROUNDS_MAX: usize = 64;

/// A request that needs a read index.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Reader {
    /// A read on this replica.
    Local { ticket: u64 },
    /// A follower's [`Body::ReadIndex`] request, with its number.
    Follower(MemberId, u64),
    /// A leader query ([`Body::Query`]), with its sender and number.
    LeaderQuery(MemberId, u64, Bytes),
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
    number: u64,
    /// When the latest round began.
    began_at: u64,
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

    pub(crate) fn latest_round(&self) -> u64 {
        self.number
    }

    /// Returns when the waiting reads get a round even if the previous one is still unconfirmed.
    pub(crate) fn next_round_at(&self, common: &Common) -> Option<u64> {
        let may_overlap = !self.waiting.is_empty() && (1..ROUNDS_MAX).contains(&self.rounds.len());
        may_overlap.then(|| self.began_at + common.election_timeout() / ROUNDS_MAX as u64)
    }

    fn is_round_due(&self, common: &Common) -> bool {
        match self.next_round_at(common) {
            Some(at) => at <= common.now.monotonic,
            None => self.rounds.is_empty() && !self.waiting.is_empty(),
        }
    }

    /// See [`Raft::fingerprint`].
    pub(crate) fn normalize(&mut self) {
        self.began_at = 0;
    }
}

impl Leader {
    /// Starts the next round of read confirmation if it is due. While the leader holds a valid
    /// lease, it confirms reads without a round.
    pub(crate) fn begin_read_round(&mut self, common: &mut Common) {
        // A new leader's commit index may be stale until it has committed an entry from its own
        // term.
        let knows_committed = common.commit_index >= self.term_start;
        if common.reads.waiting.is_empty() || !knows_committed {
            return;
        }
        // A leadership transfer ends the lease for the rest of the term, because followers may vote
        // for its target despite their promises.
        let has_lease = !self.transfer.was_attempted() && leases::is_held(common, &self.peers);
        if has_lease {
            let readers = common.reads.take_all();
            report_read_index(common, readers, common.commit_index);
        } else if common.reads.is_round_due(common) {
            add_round(common);
            for (&to, peer) in &self.peers {
                peer.send_heartbeat(common, to);
            }
            self.confirm_reads(common);
        }
    }

    /// Completes the rounds that a quorum has acknowledged.
    pub(crate) fn confirm_reads(&mut self, common: &mut Common) {
        if common.reads.rounds.is_empty() {
            return;
        }
        let confirmed = reached_by_quorum(common, &self.peers, u64::MAX, |peer| peer.read_round);
        while let Some(round) = common.reads.take_round(confirmed) {
            report_read_index(common, round.readers, round.index);
        }
    }
}

impl Raft {
    /// Queues a read on this replica.
    pub(crate) fn read(&mut self, ticket: u64) {
        let common = &mut self.common;
        let rejection = if common.config.witness {
            Rejection::Witness
        } else if common.reads.is_full() {
            // Without a limit, pending reads would accumulate if this replica could receive
            // messages from the leader but not send any.
            Rejection::Busy
        } else {
            return common.reads.waiting.push(Reader::Local { ticket });
        };
        common.out.reads.push((ticket, Err(rejection)));
    }

    /// Sends a follower's request for a read index, if a round or a retry is due.
    pub(crate) fn request_read_index(&mut self) {
        let common = &mut self.common;
        let Some(leader) = common.leader else { return };
        if common.reads.is_round_due(common) {
            add_round(common);
        } else if !common.reads.is_repeat_due {
            return;
        }
        common.reads.is_repeat_due = false;
        common.send(leader, Body::ReadIndex(common.reads.number));
        common.schedule_heartbeat();
    }

    /// Completes a round and all earlier ones, whose reads also arrived before the request.
    pub(crate) fn handle_read_index_reply(&mut self, number: u64, index: u64) {
        let common = &mut self.common;
        let mut rounds = common.reads.rounds.iter();
        if rounds.any(|round| round.number == number) {
            self.follower.update_commit_index(common, index);
            while let Some(round) = common.reads.take_round(number) {
                report_read_index(common, round.readers, index);
            }
        }
    }
}

/// Moves the waiting reads to a new round.
fn add_round(common: &mut Common) {
    let reads = &mut common.reads;
    (reads.number, reads.began_at) = (common.outbox.next_number(), common.now.monotonic);
    reads.rounds.push_back(Round {
        number: reads.number,
        index: common.commit_index,
        readers: mem::take(&mut reads.waiting),
    });
}

/// Delivers the read index. Each replica serves its own reads once it has applied that index.
fn report_read_index(common: &mut Common, readers: Vec<Reader>, index: u64) {
    for reader in readers {
        match reader {
            Reader::Local { ticket } => common.out.reads.push((ticket, Ok(index))),
            Reader::Follower(id, number) => common.send(id, Body::ReadIndexReply { number, index }),
            Reader::LeaderQuery(from, number, query) => common.out.queries.push(LeaderQuery {
                from,
                number,
                term: common.current_term,
                index,
                time: common.log.next_time(common.now.wall),
                query,
            }),
        }
    }
}
