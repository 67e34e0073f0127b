//! Open proposals, and how the wait for each ends: exactly once, as rule 9 demands.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Conditions, EntryKind, Position};

use crate::engine::machine::applier::{Applied, Waiting};
use crate::engine::waiting::ended::EndedWaits;
use crate::engine::waiting::outcome::{Ended, Waiter};
use crate::error::ProposeError;
use crate::pending::Answer;

/// A proposal and the user who waits for it.
#[derive(Debug)]
pub struct Proposal<R> {
    /// The kind of the entry.
    pub kind: EntryKind,
    /// The command.
    pub payload: Bytes,
    /// CRC-32C of it.
    pub checksum: u32,
    /// When the leader may take it.
    pub conditions: Conditions,
    /// How long its wait may take, if that is limited.
    pub within: Option<Duration>,
    /// When the user gave it, on the monotonic clock, if that is known.
    pub given_at: Option<u64>,
    /// When to give up looking for a leader; set by the engine when it sees the proposal first.
    pub deadline: u64,
    /// The user who waits for the outcome.
    pub waiter: Waiter<R>,
}

impl<R> Proposal<R> {
    /// A command that has not been given to an engine yet.
    pub fn command(payload: Bytes, answer: Answer<R, ProposeError>) -> Self {
        Self::new(EntryKind::Command, payload, Waiter::Response(answer))
    }

    /// One that has not been given to an engine yet.
    pub fn new(kind: EntryKind, payload: Bytes, waiter: Waiter<R>) -> Self {
        Self {
            kind,
            checksum: crc32c::crc32c(&payload),
            payload,
            conditions: Conditions::default(),
            within: None,
            given_at: None,
            deadline: u64::MAX,
            waiter,
        }
    }
}

/// Responses kept for forwarded proposals whose position is not known yet: more than this, and the oldest outcomes
/// are reported as unknown.
const KEPT_COUNT_MAX: usize = 1 << 16;

/// The proposals whose outcome is open, by how much is known of them.
pub struct Proposals<R> {
    /// Given to the algorithm, position not known: in rising order of tickets. After the outputs of a step are drained,
    /// only forwarded ones are left here.
    asked: VecDeque<(u64, Proposal<R>)>,
    /// The earliest deadline among `asked`, or an earlier time.
    asked_until: u64,
    /// In the log at this position, not handed to the applier: in rising order of (index, term), because one index
    /// can be taken by several terms.
    placed: Waiting<R>,
    /// Position learned after the applier had been given that index.
    late: Vec<(Position, Waiter<R>)>,
    /// The outcomes of entries that were applied while forwarded proposals were open, in rising order. One of them may turn
    /// out to be a forwarded proposal's.
    kept: VecDeque<Kept<R>>,
    next_ticket: u64,
    /// The last index that the applier was given, and the greatest term in it: committed, both.
    applying: u64,
    committed_term: u64,
    /// The last index it has reported.
    applied: u64,
}

struct Kept<R> {
    position: Position,
    /// The newest ticket when the entry was handed to the applier: later ones can't be about it.
    ticket: u64,
    ended: Ended<R>,
}

impl<R: Send + 'static> Proposals<R> {
    /// No proposals, on a machine that has applied up to `applied`.
    pub fn new(applied: u64) -> Self {
        Self {
            asked: VecDeque::new(),
            asked_until: u64::MAX,
            placed: VecDeque::new(),
            late: Vec::new(),
            kept: VecDeque::new(),
            next_ticket: 1,
            applying: applied,
            committed_term: 0,
            applied,
        }
    }

    /// The name for the next question to the algorithm.
    pub fn next_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket - 1
    }

    /// The algorithm was asked for it, under this ticket.
    pub fn ask(&mut self, ticket: u64, proposal: Proposal<R>) {
        self.asked_until = self.asked_until.min(proposal.deadline);
        self.asked.push_back((ticket, proposal));
    }

    /// The proposal with this ticket, answered by the algorithm; `None` if its wait has ended already.
    pub fn answered(&mut self, ticket: u64) -> Option<Proposal<R>> {
        let found = self.asked.binary_search_by_key(&ticket, |(it, _)| *it);
        let (_, proposal) = found.ok().and_then(|at| self.asked.remove(at))?;
        Some(proposal)
    }

    /// It stands in the log at `position`: its outcome is that of the entry there.
    pub fn place(&mut self, position: Position, waiter: Waiter<R>, ended: &mut EndedWaits) {
        if position.index <= self.applied {
            let outcome = self.find_kept(position);
            ended.add(move || waiter.end(position.index, outcome));
        } else if position.index <= self.applying {
            self.late.push((position, waiter));
        } else if position.term < self.committed_term {
            ended.add(move || waiter.fail(ProposeError::NotApplied));
        } else {
            let key = (position.index, position.term);
            let is_before = |(known, _): &(Position, _)| (known.index, known.term) <= key;
            let before = self.placed.iter().rposition(is_before);
            let at = before.map_or(0, |before| before + 1);
            self.placed.insert(at, (position, waiter));
        }
    }

    /// Gives those that wait for entries up to `last`: they are committed, and go to the applier now.
    pub fn commit(&mut self, last: Position, ended: &mut EndedWaits) -> Waiting<R> {
        assert!(
            last.index > self.applying,
            "the applier was given entries up to {last} twice, it has {}",
            self.applying
        );
        self.applying = last.index;
        let waiters = self.take_placed(last.index);
        self.commit_term(last.term, ended);
        waiters
    }

    fn take_placed(&mut self, last: u64) -> Waiting<R> {
        let count = self.placed.partition_point(|(at, _)| at.index <= last);
        let later = self.placed.split_off(count);
        std::mem::replace(&mut self.placed, later)
    }

    /// Terms only rise along a log: behind a committed entry of this term none of an earlier term ever commits. Who
    /// waits for one hears it now, or would wait until others' entries have filled the log up to there.
    fn commit_term(&mut self, term: u64, ended: &mut EndedWaits) {
        if term <= self.committed_term {
            return;
        }
        self.committed_term = term;
        for (position, waiter) in std::mem::take(&mut self.placed) {
            if position.term < term {
                ended.add(move || waiter.fail(ProposeError::NotApplied));
            } else {
                self.placed.push_back((position, waiter));
            }
        }
    }

    /// Whether responses must be kept for proposals whose position is not known, and for which tickets.
    pub fn keep_for(&self) -> Option<u64> {
        (!self.asked.is_empty()).then_some(self.next_ticket - 1)
    }

    /// Entries were applied: late ones end.
    pub fn applied(&mut self, applied: Applied<R>, ended: &mut EndedWaits) {
        self.applied = self.applied.max(applied.index);
        if let Some((ticket, kept)) = applied.kept {
            self.kept
                .extend(kept.into_iter().map(|(position, ended)| Kept {
                    position,
                    ticket,
                    ended,
                }));
        }
        for (position, waiter) in std::mem::take(&mut self.late) {
            if position.index <= self.applied {
                let outcome = self.find_kept(position);
                ended.add(move || waiter.end(position.index, outcome));
            } else {
                self.late.push((position, waiter));
            }
        }
        self.forget_kept();
    }

    /// A snapshot takes the place of all up to `last`: what became of entries below it can't be told any more.
    pub fn overtaken(&mut self, last: Position, ended: &mut EndedWaits) {
        for (_, waiter) in self.take_placed(last.index) {
            ended.add(move || waiter.fail(ProposeError::Unknown));
        }
        self.applying = self.applying.max(last.index);
        self.commit_term(last.term, ended);
    }

    /// Ends the forwarded ones that nobody answered in time.
    pub fn expire(&mut self, now: u64, ended: &mut EndedWaits) {
        if self.asked_until > now {
            return;
        }
        self.asked_until = u64::MAX;
        for (ticket, proposal) in std::mem::take(&mut self.asked) {
            if proposal.deadline <= now {
                ended.add(move || proposal.waiter.fail(ProposeError::Unknown));
            } else {
                self.ask(ticket, proposal);
            }
        }
    }

    /// Returns when the next forwarded one may give up.
    pub fn deadline(&self) -> u64 {
        match self.asked.is_empty() {
            true => u64::MAX,
            false => self.asked_until,
        }
    }

    /// The last index that the applier was given.
    pub fn applying(&self) -> u64 {
        self.applying
    }

    /// The last index reported as applied.
    pub fn applied_index(&self) -> u64 {
        self.applied
    }

    /// How many wait for an outcome.
    pub fn open(&self) -> usize {
        self.asked.len() + self.placed.len() + self.late.len()
    }

    fn find_kept(&mut self, position: Position) -> Ended<R> {
        let found = self
            .kept
            .binary_search_by_key(&position.index, |kept| kept.position.index);
        match found {
            Ok(at) if self.kept[at].position == position => {
                self.kept.remove(at).expect("found there").ended
            }
            // Log matching: what is committed at this index is another term's, so ours never will be.
            Ok(_) => Err(ProposeError::NotApplied),
            Err(_) => Err(ProposeError::Unknown),
        }
    }

    fn forget_kept(&mut self) {
        let oldest = self.asked.front().map_or(u64::MAX, |(ticket, _)| *ticket);
        while let Some(front) = self.kept.front() {
            if front.ticket >= oldest && self.kept.len() <= KEPT_COUNT_MAX {
                return;
            }
            self.kept.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::waiting::outcome::Outcome;
    use crate::pending::Pending;

    fn forwarded(waits: &mut Proposals<u8>) -> (u64, Pending<u8, ProposeError>) {
        let (answer, pending) = Answer::new();
        let ticket = waits.next_ticket();
        waits.ask(ticket, Proposal::command(Bytes::new(), answer));
        (ticket, pending)
    }

    fn commit(waits: &mut Proposals<u8>, last: Position) -> Waiting<u8> {
        let mut ended = EndedWaits::default();
        let waiters = waits.commit(last, &mut ended);
        ended.wake_all();
        waiters
    }

    fn ended(pending: Pending<u8, ProposeError>) -> Result<u8, ProposeError> {
        let ended = pending.wait_timeout(std::time::Duration::from_secs(20));
        ended.unwrap_or_else(|_| panic!("it has not ended"))
    }

    fn learn(waits: &mut Proposals<u8>, ticket: u64, position: Position) {
        let proposal = waits.answered(ticket).expect("it is open");
        let mut ended = EndedWaits::default();
        waits.place(position, proposal.waiter, &mut ended);
        ended.wake_all();
    }

    fn apply(waits: &mut Proposals<u8>, keep: Option<u64>, kept: Vec<(Position, u8)>, index: u64) {
        let mut ended = EndedWaits::default();
        let kept = kept.into_iter();
        let kept = kept.map(|(position, response)| (position, Ok(Outcome::Response(response))));
        let applied = Applied {
            index,
            bytes: 0,
            kept: keep.map(|mark| (mark, kept.collect())),
            durable: None,
            free_bytes: None,
            taken: None,
            is_comparison_due: false,
            wake_at: None,
            skipped: 0,
        };
        waits.applied(applied, &mut ended);
        ended.wake_all();
    }

    /// A proposal may have more time than those after it.
    #[test]
    fn each_forwarded_proposal_gives_up_at_its_own_deadline() {
        let mut waits = Proposals::<u8>::new(0);
        let mut forward = |deadline| {
            let (answer, pending) = Answer::new();
            let mut proposal = Proposal::command(Bytes::new(), answer);
            proposal.deadline = deadline;
            let ticket = waits.next_ticket();
            waits.ask(ticket, proposal);
            pending
        };
        let (patient, hasty) = (forward(60), forward(5));
        let mut expire_at = |time| {
            assert_eq!(waits.deadline(), time);
            let mut ended = EndedWaits::default();
            waits.expire(time, &mut ended);
            ended.wake_all();
        };
        expire_at(5);
        assert_eq!(ended(hasty), Err(ProposeError::Unknown));
        expire_at(60);
        assert_eq!(ended(patient), Err(ProposeError::Unknown));
    }

    /// P55: who waits is known by index and term, also when the entry was applied before its position was learned.
    #[test]
    fn p55_a_position_learned_late_finds_its_own_response() {
        let (first, second) = (Position::new(1, 2), Position::new(2, 2));
        let mut waits = Proposals::new(0);
        let (mine, answered) = forwarded(&mut waits);
        let (other, replaced) = forwarded(&mut waits);
        let (late, in_flight) = forwarded(&mut waits);
        let keep = waits.keep_for();
        assert!(commit(&mut waits, second).is_empty());
        learn(&mut waits, late, second);
        apply(&mut waits, keep, vec![(first, 7), (second, 8)], 2);
        assert_eq!(ended(in_flight), Ok(8));
        learn(&mut waits, other, Position::new(1, 1));
        assert_eq!(ended(replaced), Err(ProposeError::NotApplied));
        learn(&mut waits, mine, first);
        assert_eq!(ended(answered), Ok(7));
    }

    #[test]
    fn what_a_snapshot_covers_and_what_nobody_answers_is_unknown() {
        let mut waits = Proposals::<u8>::new(0);
        let (ticket, covered) = forwarded(&mut waits);
        learn(&mut waits, ticket, Position::new(3, 1));
        let mut ended_waits = EndedWaits::default();
        waits.overtaken(Position::new(5, 1), &mut ended_waits);
        let (_, expired) = forwarded(&mut waits);
        waits.expire(u64::MAX, &mut ended_waits);
        ended_waits.wake_all();
        assert_eq!(ended(covered), Err(ProposeError::Unknown));
        assert_eq!(ended(expired), Err(ProposeError::Unknown));
        assert_eq!(waits.open(), 0);
    }

    /// A leader put three into its log and was replaced; the new one's log is shorter, and nobody proposes any more.
    #[test]
    fn what_stands_behind_a_later_terms_commit_is_never_applied() {
        let mut waits = Proposals::<u8>::new(0);
        let mut pendings = Vec::new();
        for (index, term) in [(1, 1), (2, 1), (3, 1), (3, 2)] {
            let (ticket, pending) = forwarded(&mut waits);
            learn(&mut waits, ticket, Position::new(index, term));
            pendings.push(pending);
        }
        let first = commit(&mut waits, Position::new(1, 1));
        assert_eq!(first.len(), 1);
        let is_open = |pending: &Pending<u8, ProposeError>| !pending.is_ready();
        assert!(pendings.iter().all(is_open), "they may still commit");
        let second = commit(&mut waits, Position::new(2, 2));
        assert_eq!(second.len(), 1, "the applier sees whose entry it is");
        let own = pendings.pop().expect("four were made");
        let behind = pendings.pop().expect("four were made");
        assert_eq!(ended(behind), Err(ProposeError::NotApplied));
        assert!(!own.is_ready(), "the new leader's own may commit");
        let (ticket, late) = forwarded(&mut waits);
        learn(&mut waits, ticket, Position::new(4, 1));
        assert_eq!(ended(late), Err(ProposeError::NotApplied));
    }

    #[test]
    fn what_stands_behind_a_snapshot_of_a_later_term_is_never_applied() {
        let mut waits = Proposals::<u8>::new(0);
        let (ticket, behind) = forwarded(&mut waits);
        learn(&mut waits, ticket, Position::new(9, 1));
        let mut ended_waits = EndedWaits::default();
        waits.overtaken(Position::new(5, 2), &mut ended_waits);
        ended_waits.wake_all();
        assert_eq!(ended(behind), Err(ProposeError::NotApplied));
    }

    #[test]
    fn responses_are_kept_up_to_a_bound_and_then_unknown() {
        let mut waits = Proposals::new(0);
        let (ticket, open) = forwarded(&mut waits);
        let (each, mut index) = (10_000, 0);
        while index < 2 * KEPT_COUNT_MAX as u64 {
            let keep = waits.keep_for();
            let kept = (index + 1..=index + each).map(|at| (Position::new(at, 1), 7));
            index += each;
            commit(&mut waits, Position::new(index, 1));
            apply(&mut waits, keep, kept.collect(), index);
            assert!(waits.kept.len() <= KEPT_COUNT_MAX, "{}", waits.kept.len());
        }
        learn(&mut waits, ticket, Position::new(1, 1));
        assert_eq!(ended(open), Err(ProposeError::Unknown));
    }
}
