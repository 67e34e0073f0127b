//! Tracks this replica's proposals from submission until commit, so that each proposal has exactly
//! one outcome.
//!
//! An *attempt* is one transmission of a command. It has a unique number, and is sent to the leader
//! of one term. Only that leader may append it, and the entry carries the number (see
//! `proposals.rs` in the core). The outcome of an attempt can therefore be determined from the log,
//! even after a leader failure:
//!
//! - If an entry with the attempt's number and term is committed, the applier answers the caller.
//! - If an entry of a later term is committed first, the attempt can never be applied, because
//!   terms never decrease along the log. The command is then proposed again with a new number.
//!
//! A message can also be lost without a leader failure. Each attempt refers to its predecessor, so
//! the leader rejects the attempt that follows a lost message and reports the gap. If there is no
//! further attempt within an election timeout, a no-op is sent to detect the loss.
//!
//! Commands keep their order, because all attempts after a lost attempt are also treated as lost,
//! and are resent in the same order.

use std::collections::VecDeque;
use std::ops::RangeBounds;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{Entry, EntryKind, Input, LogId, Now, Proposal, Raft, Rejection, prefix_of};

use crate::error::{ProposeError, Unavailable, UnknownCause};
use crate::pending::Responder;
use crate::requests::RETRY;
use crate::requests::completions::Completions;
use crate::requests::numbers::NumberGenerator;
use crate::requests::outcome::{Waiter, Waiters};
use crate::time::{after, is_due};

/// A command and its waiter. If an attempt is lost, the engine proposes the command again.
#[derive(Debug)]
pub struct Submission<R> {
    /// The kind of the entry.
    pub kind: EntryKind,
    /// The command.
    pub payload: Bytes,
    /// The CRC-32C of the payload.
    pub checksum: u32,
    /// If set, only the leader of this term may append the command.
    pub term: Option<u64>,
    /// The timeout, if it differs from the default.
    pub timeout: Option<Duration>,
    /// Receives the outcome.
    pub waiter: Waiter<R>,
}

impl<R> Submission<R> {
    /// Creates a submission for a state machine command.
    pub fn command(payload: Bytes, answer: Responder<R, ProposeError>) -> Self {
        Self::new(EntryKind::Command, payload, Waiter::Response(answer))
    }

    /// Creates a submission for an entry of any kind.
    pub fn new(kind: EntryKind, payload: Bytes, waiter: Waiter<R>) -> Self {
        Self {
            kind,
            checksum: crc32c::crc32c(&payload),
            payload,
            term: None,
            timeout: None,
            waiter,
        }
    }

    /// Returns its approximate memory use in bytes.
    fn bytes(&self) -> usize {
        self.payload.len() + 256
    }
}

/// The uncommitted commands. `sent` followed by `unsent` is the order of submission.
pub struct Proposals<R> {
    /// Attempts that a leader may have received. All were sent in `term`, and their numbers are
    /// increasing and share a prefix.
    sent: VecDeque<Attempt<R>>,
    term: u64,
    /// Commands that no leader has.
    unsent: VecDeque<Submission<R>>,
    numbers: NumberGenerator,
    /// The total size of both queues in bytes.
    bytes: usize,
    max_bytes: usize,
    /// The end of the backoff after a transient rejection. Nothing is sent before this time.
    retry_at: u64,
    /// If the last attempt has not reached the local log by this time, a no-op is sent to detect
    /// whether the attempt was lost.
    noop_at: u64,
    /// The maximum number of attempts that have not reached the local log. It halves after a gap and
    /// grows with each appended attempt, like TCP's congestion window. Without it, a transport that
    /// reorders messages would make this replica resend all commands in every round trip.
    window: usize,
}

struct Attempt<R> {
    number: u64,
    /// The index of the attempt's entry, once that entry is in the local log.
    index: Option<u64>,
    /// The commit index when the attempt was sent. Its entry can only come later.
    committed: u64,
    submission: Submission<R>,
}

impl<R: Send + 'static> Proposals<R> {
    /// Creates a queue that holds at most `max_bytes` bytes of commands.
    pub fn new(numbers: NumberGenerator, max_bytes: usize) -> Self {
        Self {
            sent: VecDeque::new(),
            term: 0,
            unsent: VecDeque::new(),
            numbers,
            bytes: 0,
            max_bytes,
            retry_at: 0,
            noop_at: 0,
            window: usize::MAX,
        }
    }

    /// Queues a command, or rejects it if the queue is full. An empty queue accepts a command of
    /// any size.
    pub fn add(&mut self, submission: Submission<R>, ended: &mut Completions) {
        let is_full = self.bytes > 0 && self.bytes + submission.bytes() > self.max_bytes;
        self.bytes += submission.bytes();
        if is_full {
            return self.fail(submission, Unavailable::Busy.into(), ended);
        }
        submission
            .waiter
            .wait()
            .set_timeout_error(Unavailable::NoLeader.into());
        self.unsent.push_back(submission);
    }

    /// Sends the commands that are due to the leader.
    pub fn send(&mut self, now: Now, raft: &mut Raft, ended: &mut Completions) {
        while is_due(self.send_at(raft), now) {
            self.term = raft.term();
            let next = self.has_sendable().then(|| self.unsent.pop_front());
            let Some(submission) = next.flatten() else {
                self.propose(now, raft, Proposal::new(EntryKind::Noop, 0, Bytes::new()));
                return;
            };
            if let Some(wanted) = submission.term.filter(|wanted| *wanted != self.term) {
                let current = self.term;
                self.fail(
                    submission,
                    ProposeError::TermMismatch { wanted, current },
                    ended,
                );
                continue;
            }
            let unknown = ProposeError::Unknown(UnknownCause::Timeout);
            submission.waiter.wait().set_timeout_error(unknown);
            let payload = submission.payload.clone();
            let number = self.propose(
                now,
                raft,
                Proposal::new(submission.kind, submission.checksum, payload),
            );
            self.sent.push_back(Attempt {
                number,
                index: None,
                committed: raft.committed(),
                submission,
            });
        }
    }

    /// Returns when [`send`](Self::send) should next be called, if at all.
    pub fn send_at(&self, raft: &Raft) -> Option<u64> {
        let last = self.sent.back();
        // If earlier attempts have a different term or number prefix, wait for their outcome before
        // sending more commands, so that later commands cannot overtake them.
        let may_follow = |last: &Attempt<R>| {
            self.term == raft.term() && self.numbers.has_same_prefix(last.number)
        };
        // A new member may receive snapshots, which would hide the outcome of a command, until its
        // log reaches the entry that added it.
        if raft.leader().is_none() || raft.lacks_entries() || !last.is_none_or(may_follow) {
            None
        } else if self.has_sendable() {
            Some(self.retry_at)
        } else if last.is_some_and(|last| last.index.is_none()) {
            Some(self.noop_at)
        } else {
            None
        }
    }

    fn has_sendable(&self) -> bool {
        let oldest_in_window = self.sent.iter().nth_back(self.window - 1);
        oldest_in_window.is_none_or(|attempt| attempt.index.is_some()) && !self.unsent.is_empty()
    }

    /// Passes a proposal to the Raft core as the successor of the last attempt, and returns its
    /// number.
    fn propose(&mut self, now: Now, raft: &mut Raft, mut proposal: Proposal) -> u64 {
        self.noop_at = after(now, raft.election_timeout());
        let number = self.numbers.take();
        proposal.after = self.sent.back().map_or(0, |last| last.number);
        raft.step(now, Input::Propose { number, proposal });
        number
    }

    /// If the newly appended `entry` belongs to a pending attempt, records the entry's index in
    /// that attempt.
    pub fn appended(&mut self, entry: &Entry) {
        let at = self
            .sent
            .binary_search_by_key(&entry.proposal, |attempt| attempt.number);
        let Ok(at) = at else { return };
        let attempt = &mut self.sent[at];
        // Another replica may have chosen the same prefix.
        let Submission { kind, checksum, .. } = attempt.submission;
        if (entry.position.term, entry.kind, entry.checksum) != (self.term, kind, checksum) {
            return;
        }
        attempt.index = Some(entry.position.index);
        self.window = self.window.saturating_add(1);
    }

    /// Records that the entries up to `last` are committed, and returns their waiters for the
    /// applier.
    pub fn committed(&mut self, last: LogId, raft: &Raft) -> Waiters<R> {
        let mut waiting = Waiters::new();
        // Check the term as well as the index, because another leader may have replaced the
        // attempt's entry with a different entry.
        let term = self.term;
        let is_committed = |index: &u64| *index <= last.index && raft.term_at(*index) == Some(term);
        while let Some(index) = self
            .sent
            .front()
            .and_then(|attempt| attempt.index.filter(is_committed))
        {
            let submission = self
                .sent
                .pop_front()
                .expect("queue should not be empty")
                .submission;
            self.bytes -= submission.bytes();
            waiting.push_back((index, submission.waiter));
        }
        if self.term < last.term {
            self.requeue(0);
        }
        waiting
    }

    /// Handles the rejection of the proposal with this number. Neither that proposal nor any
    /// proposal sent after it will be appended.
    pub fn rejected(
        &mut self,
        now: Now,
        number: u64,
        rejection: &Rejection,
        ended: &mut Completions,
    ) {
        let last_safe = match *rejection {
            Rejection::Gap(last_appended) => last_appended,
            Rejection::PrefixInUse => {
                self.numbers.change_prefix(number);
                0
            }
            _ => number.saturating_sub(1),
        };
        let first_lost = self
            .sent
            .partition_point(|attempt| attempt.number <= last_safe);
        // The rejection may be for an attempt that was already requeued, or for a proposal that is
        // not a command.
        let is_ours = |attempt: &Attempt<R>| {
            attempt.number <= number && prefix_of(attempt.number) == prefix_of(number)
        };
        if !self.sent.get(first_lost).is_some_and(is_ours) {
            return;
        }
        match rejection {
            Rejection::Busy => self.fail_sent(first_lost.., Unavailable::Busy.into(), ended),
            Rejection::ApplyPaused => {
                self.fail_sent(first_lost.., Unavailable::ApplyPaused.into(), ended)
            }
            Rejection::DiskFull => {
                self.fail_sent(first_lost.., Unavailable::DiskFull.into(), ended)
            }
            Rejection::Gap(_) => {
                self.window = (self.sent.len() - first_lost).div_ceil(2);
                self.requeue(first_lost);
            }
            _ => {
                self.retry_at = after(now, RETRY);
                self.requeue(first_lost);
            }
        }
    }

    /// Handles a snapshot that replaces the entries up to `last`. The snapshot does not indicate
    /// which attempts were among those entries, so the outcome of any attempt that it may cover is
    /// unknown.
    pub fn covered_by_snapshot(&mut self, last: LogId, ended: &mut Completions) {
        if last.term >= self.term {
            let first_after = self.sent.iter().position(|attempt| {
                attempt.index > Some(last.index) || attempt.committed >= last.index
            });
            let unknown = ProposeError::Unknown(UnknownCause::Snapshot);
            self.fail_sent(..first_after.unwrap_or(self.sent.len()), unknown, ended);
        }
        // A snapshot's last entry is committed, so an attempt from an earlier term that comes after
        // that entry can never commit.
        if last.term > self.term {
            self.requeue(0);
        }
    }

    /// Resets the backoff and the window, which only applied to the previous leader.
    pub fn leader_changed(&mut self) {
        (self.retry_at, self.window) = (0, usize::MAX);
    }

    /// Requeues the commands of the attempt at `first_lost` and all later attempts. These attempts
    /// will never be applied.
    fn requeue(&mut self, first_lost: usize) {
        for Attempt { submission, .. } in self.sent.drain(first_lost..).rev() {
            if submission.waiter.wait().is_over() {
                self.bytes -= submission.bytes();
            } else {
                submission
                    .waiter
                    .wait()
                    .set_timeout_error(Unavailable::NoLeader.into());
                self.unsent.push_front(submission);
            }
        }
    }

    /// Removes the commands that have timed out. A command that was already sent is removed only
    /// once all earlier attempts are gone, because the next attempt refers to it as its
    /// predecessor.
    pub fn forget_expired(&mut self) {
        let mut keep = |submission: &Submission<R>| {
            let is_over = submission.waiter.wait().is_over();
            self.bytes -= if is_over { submission.bytes() } else { 0 };
            !is_over
        };
        self.unsent.retain(&mut keep);
        while self
            .sent
            .front()
            .is_some_and(|attempt| !keep(&attempt.submission))
        {
            self.sent.pop_front();
        }
    }

    /// Sets the timeout error of the unsent commands.
    pub fn explain_no_leader(&self, error: &ProposeError) {
        for submission in &self.unsent {
            submission.waiter.wait().set_timeout_error(error.clone());
        }
    }

    /// Fails all proposals, because the replica is stopping.
    pub fn stop(&mut self, error: &ProposeError, ended: &mut Completions) {
        self.fail_sent(.., ProposeError::Unknown(UnknownCause::Stopped), ended);
        for submission in std::mem::take(&mut self.unsent) {
            self.fail(submission, error.clone(), ended);
        }
    }

    /// Returns the number of pending commands.
    pub fn open(&self) -> usize {
        self.sent.len() + self.unsent.len()
    }

    fn fail_sent(
        &mut self,
        places: impl RangeBounds<usize>,
        error: ProposeError,
        ended: &mut Completions,
    ) {
        for attempt in Vec::from_iter(self.sent.drain(places)) {
            self.fail(attempt.submission, error.clone(), ended);
        }
    }

    fn fail(&mut self, submission: Submission<R>, error: ProposeError, ended: &mut Completions) {
        self.bytes -= submission.bytes();
        ended.add(move || submission.waiter.fail(error));
    }
}
