//! The commands of this replica's users, from the call until they are committed (safety rule 9 in `ARCHITECTURE.md`).
//!
//! An attempt is one transmission of a command. It has a number of its own, and goes to the leader of one term.
//! Only that leader may append it, and the entry carries the number (`proposals.rs` in the core). So the log tells what became of
//! the attempt, also after the leader's death:
//!
//! - An entry with its number and term is committed. The applier then answers the user.
//! - An entry of a later term is committed first. Terms never fall along a log, so the attempt will never be applied. The command
//!   is proposed again under a new number.
//!
//! A message may also be lost while the leader lives. Each attempt names the one before it, so the leader refuses the next one and
//! says which are missing. If no next one comes for an election timeout, a no-op takes its place.
//!
//! The commands keep their order, because all attempts after a lost one are lost with it, and go again in the same order.

use std::collections::VecDeque;
use std::ops::RangeBounds;

use bytes::Bytes;
use little_raft_core::{
    Entry, EntryKind, Input, Now, Position, Proposal, Raft, Refusal, prefix_of,
};

use crate::error::{ProposeError, UnknownCause};
use crate::machine::applier::Waiting;
use crate::recorded::RecordedRaft;
use crate::stopwatch::Stopwatch;
use crate::waiting::ended::EndedWaits;
use crate::waiting::numbers::Numbers;
use crate::waiting::submission::Submission;
use crate::waiting::version_gate::VersionGate;
use crate::{RETRY, after};

/// The commands that are not committed yet. `sent` and then `unsent` have them in the order of the calls.
pub struct Proposals<R> {
    /// A leader may have these. Invariant: all were sent in `term`, and their numbers rise and have one prefix.
    sent: VecDeque<Attempt<R>>,
    term: u64,
    /// No leader has these.
    unsent: VecDeque<Submission<R>>,
    numbers: Numbers,
    /// The bytes of both queues, and their bound.
    bytes: usize,
    bytes_max: usize,
    /// Nothing is sent before this time, because the leader has just refused an attempt that may succeed later.
    retry_at: u64,
    /// When a no-op is sent, if the last attempt is not in this replica's log by then.
    noop_at: u64,
    /// Holds back the first unsent command, and with it all later ones.
    pub(crate) gate: VersionGate,
}

struct Attempt<R> {
    number: u64,
    /// The index of its entry, once this replica's log has had that.
    index: Option<u64>,
    submission: Submission<R>,
}

impl<R: Send + 'static> Proposals<R> {
    /// At most `bytes_max` bytes of commands may wait.
    pub fn new(numbers: Numbers, bytes_max: usize) -> Self {
        Self {
            sent: VecDeque::new(),
            term: 0,
            unsent: VecDeque::new(),
            numbers,
            bytes: 0,
            bytes_max,
            retry_at: 0,
            noop_at: 0,
            gate: VersionGate::default(),
        }
    }

    /// Takes in a user's command, unless too much waits. One always fits.
    pub fn add(&mut self, mut submission: Submission<R>, ended: &mut EndedWaits) {
        let is_full = self.bytes > 0 && self.bytes + submission.bytes() > self.bytes_max;
        self.bytes += submission.bytes();
        if is_full {
            return self.fail(submission, ProposeError::Busy, ended);
        }
        submission
            .waiter
            .wait()
            .set_timeout_error(ProposeError::NoLeader);
        self.gate.arrive(&mut submission);
        self.unsent.push_back(submission);
    }

    /// Sends what is due to the leader.
    pub fn send(&mut self, now: Now, raft: &mut RecordedRaft, ended: &mut EndedWaits) {
        while self.send_at(raft) <= now.monotonic {
            self.term = raft.term();
            let next = self.has_sendable().then(|| self.unsent.pop_front());
            let Some(submission) = next.flatten() else {
                self.propose(now, raft, Proposal::new(EntryKind::Noop, 0, Bytes::new()));
                return;
            };
            if let Some(error) = self.gate.rejection(&submission) {
                self.fail(submission, error, ended);
                continue;
            }
            if let Some(wanted) = submission.term.filter(|wanted| *wanted != self.term) {
                let current = self.term;
                self.fail(
                    submission,
                    ProposeError::OtherTerm { wanted, current },
                    ended,
                );
                continue;
            }
            let unknown = ProposeError::Unknown(UnknownCause::TimeLimit);
            submission.waiter.wait().set_timeout_error(unknown);
            if let Some(stopwatch) = &submission.stopwatch {
                stopwatch.enter(None, now.monotonic);
            }
            let payload = submission.payload.clone();
            let number = self.propose(
                now,
                raft,
                Proposal::new(submission.kind, submission.checksum, payload),
            );
            self.sent.push_back(Attempt {
                number,
                index: None,
                submission,
            });
        }
    }

    /// Returns when [`send`](Self::send) has something to do; `u64::MAX` for never.
    pub fn send_at(&self, raft: &Raft) -> u64 {
        let last = self.sent.back();
        // The outcome of the attempts with another term or prefix comes first. Otherwise later commands could overtake them.
        let may_follow = |last: &Attempt<R>| {
            self.term == raft.term() && self.numbers.has_same_prefix(last.number)
        };
        if raft.leader().is_none() || !last.is_none_or(may_follow) {
            u64::MAX
        } else if self.has_sendable() {
            self.retry_at
        } else if last.is_some_and(|last| last.index.is_none()) {
            self.noop_at
        } else {
            u64::MAX
        }
    }

    fn has_sendable(&self) -> bool {
        self.unsent.front().is_some_and(|submission| !self.gate.holds(submission))
    }

    /// Returns whether the next command waits for a version barrier that was not requested yet.
    pub fn needs_version_barrier(&self) -> bool {
        self.unsent
            .front()
            .is_some_and(|submission| self.gate.needs_barrier(submission))
    }

    /// Gives a proposal to the algorithm, to follow the last attempt. Returns its number.
    fn propose(&mut self, now: Now, raft: &mut RecordedRaft, mut proposal: Proposal) -> u64 {
        self.noop_at = after(now, raft.config().timing.election);
        let number = self.numbers.take();
        proposal.after = self.sent.back().map_or(0, |last| last.number);
        raft.step(now, Input::Propose { number, proposal });
        number
    }

    /// Notes the index of an entry that is appended to this replica's log, if it is one of the attempts.
    /// Returns the stopwatch of that attempt, if it has one.
    pub fn appended(&mut self, entry: &Entry) -> Option<&Stopwatch> {
        let at = self
            .sent
            .binary_search_by_key(&entry.proposal, |attempt| attempt.number);
        let attempt = &mut self.sent[at.ok()?];
        // Another replica may have drawn the same prefix.
        let Submission { kind, checksum, .. } = attempt.submission;
        if (entry.position.term, entry.kind, entry.checksum) != (self.term, kind, checksum) {
            return None;
        }
        attempt.index = Some(entry.position.index);
        attempt.submission.stopwatch.as_ref()
    }

    /// The entries up to `last` are committed, and go to the applier. Returns the users who wait for them.
    pub fn committed(&mut self, last: Position, raft: &Raft) -> Waiting<R> {
        let mut waiting = Waiting::new();
        // Another leader's entry may have replaced the attempt at its index.
        let term = self.term;
        let is_committed = |index: &u64| *index <= last.index && raft.term_at(*index) == Some(term);
        while let Some(index) = self
            .sent
            .front()
            .and_then(|attempt| attempt.index.filter(is_committed))
        {
            let submission = self.sent.pop_front().expect("looked at above").submission;
            self.bytes -= submission.bytes();
            waiting.push_back((index, submission.waiter));
        }
        if self.term < last.term {
            self.take_back(0);
        }
        waiting
    }

    /// The proposal with this number will never be appended. Nor will the attempts that were to follow it.
    pub fn refused(&mut self, now: Now, number: u64, refusal: &Refusal, ended: &mut EndedWaits) {
        let last_safe = match *refusal {
            Refusal::Gap(last_appended) => last_appended,
            Refusal::PrefixInUse => {
                self.numbers.change_prefix(number);
                0
            }
            _ => number.saturating_sub(1),
        };
        let first_lost = self.sent.partition_point(|attempt| attempt.number <= last_safe);
        // The refusal may be of an attempt that was taken back already, or of no command at all.
        let is_ours =
            |attempt: &Attempt<R>| attempt.number <= number && prefix_of(attempt.number) == prefix_of(number);
        if !self.sent.get(first_lost).is_some_and(is_ours) {
            return;
        }
        match refusal {
            Refusal::Busy => self.fail_sent(first_lost.., ProposeError::Busy, ended),
            Refusal::DiskFull => self.fail_sent(first_lost.., ProposeError::DiskFull, ended),
            Refusal::Gap(_) => self.take_back(first_lost),
            _ => {
                self.retry_at = after(now, RETRY);
                self.take_back(first_lost);
            }
        }
    }

    /// A snapshot takes the place of the entries up to `last`. It doesn't tell which attempts were among them.
    pub fn covered_by_snapshot(&mut self, last: Position, ended: &mut EndedWaits) {
        if last.term >= self.term {
            let first_after = self.sent.iter().position(|attempt| attempt.index > Some(last.index));
            let unknown = ProposeError::Unknown(UnknownCause::Snapshot);
            self.fail_sent(..first_after.unwrap_or(self.sent.len()), unknown, ended);
        }
        // The last entry of a snapshot is committed, like any other that is applied.
        if last.term > self.term {
            self.take_back(0);
        }
    }

    /// There is another leader, which need not be waited for.
    pub fn leader_changed(&mut self) {
        self.retry_at = 0;
    }

    /// Moves the attempts from this place on back to the unsent commands. They will never be applied.
    fn take_back(&mut self, first_lost: usize) {
        for Attempt { submission, .. } in self.sent.drain(first_lost..).rev() {
            if submission.waiter.wait().is_over() {
                self.bytes -= submission.bytes();
            } else {
                submission
                    .waiter
                    .wait()
                    .set_timeout_error(ProposeError::NoLeader);
                self.unsent.push_front(submission);
            }
        }
    }

    /// Forgets the commands whose time is over. An attempt stays until it is the oldest, because the next one names it.
    pub fn forget_expired(&mut self) {
        let mut keep = |submission: &Submission<R>| {
            let is_over = submission.waiter.wait().is_over();
            self.bytes -= if is_over { submission.bytes() } else { 0 };
            !is_over
        };
        self.unsent.retain(&mut keep);
        while self.sent.front().is_some_and(|attempt| !keep(&attempt.submission)) {
            self.sent.pop_front();
        }
    }

    /// Sets the error for the commands that no leader has when their time is over.
    pub fn explain_no_leader(&self, error: &ProposeError) {
        for submission in &self.unsent {
            submission.waiter.wait().set_timeout_error(error.clone());
        }
    }

    /// Ends all waits, because the replica stops.
    pub fn stop(&mut self, error: &ProposeError, ended: &mut EndedWaits) {
        self.fail_sent(.., ProposeError::Unknown(UnknownCause::Stopped), ended);
        for submission in std::mem::take(&mut self.unsent) {
            self.fail(submission, error.clone(), ended);
        }
    }

    /// Returns how many commands wait.
    pub fn open(&self) -> usize {
        self.sent.len() + self.unsent.len()
    }

    fn fail_sent(
        &mut self,
        places: impl RangeBounds<usize>,
        error: ProposeError,
        ended: &mut EndedWaits,
    ) {
        for attempt in Vec::from_iter(self.sent.drain(places)) {
            self.fail(attempt.submission, error.clone(), ended);
        }
    }

    fn fail(&mut self, submission: Submission<R>, error: ProposeError, ended: &mut EndedWaits) {
        self.bytes -= submission.bytes();
        ended.add(move || submission.waiter.fail(error));
    }
}
