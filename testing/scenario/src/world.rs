//! The simulated cluster: all replicas and the network between them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use littleraft_core::message::{Body, MessageClass};
use littleraft_core::{Apply, IgnoreReason, Input, MemberId, Message, RaftEvent, ReadRound, State};

use crate::checks::{Commit, Property, Violation};
use crate::machine::Machine;
use crate::transcript;

/// The level of detail of the transcript.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Verbosity {
    #[default]
    All,
    /// Everything except messages, writes, election timeouts, rejected votes and misdirected
    /// messages.
    Decisions,
    /// Only the results of proposals and reads.
    Answers,
    Nothing,
}

/// Renumbers read rounds as 1, 2, 3 in order of their appearance in the transcript.
#[derive(Default)]
pub struct Rounds(Vec<ReadRound>);

impl Rounds {
    pub fn print(&mut self, round: ReadRound) -> String {
        if round == ReadRound::default() {
            return String::new();
        }
        let known = self.0.iter().position(|&known| known == round);
        let place = known.unwrap_or_else(|| {
            self.0.push(round);
            self.0.len() - 1
        });
        format!(", read round {}", place + 1)
    }
}

/// A simulated cluster. It is empty until [`run_command`](Self::run_command) starts one.
#[derive(Default)]
pub struct World {
    pub(crate) machines: BTreeMap<u64, Machine>,
    /// The data directories that `unmount` has put aside.
    pub(crate) unmounted: BTreeMap<u64, Machine>,
    pub(crate) links: BTreeMap<(u64, u64), VecDeque<Message>>,
    /// Links that drop all messages.
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// Links that drop bulk messages.
    pub(crate) cut_bulk: BTreeSet<(u64, u64)>,
    /// Copies of messages for the `replay` command.
    pub(crate) kept: BTreeMap<String, Vec<Message>>,
    pub(crate) verbosity: Verbosity,
    /// The description of each proposal or read, by ticket.
    pub(crate) tickets: Vec<String>,
    /// Whether pending writes complete after each command.
    pub(crate) syncs_automatically: bool,
    pub(crate) rounds: Rounds,
    transcript: Vec<String>,
    violations: Vec<Violation>,
    /// For each read, by ticket, the index of the last command that was committed before it started.
    pub(crate) reads: BTreeMap<u64, u64>,
    /// The committed entry at each index and the leader of each term, as first observed.
    pub(crate) committed: BTreeMap<u64, Commit>,
    pub(crate) leaders: BTreeMap<u64, MemberId>,
    /// The replica that still has committed entries that all other replicas have lost.
    pub(crate) keeps_lost_entries: Option<u64>,
}

impl World {
    /// Returns the transcript since the last call, with identical messages merged into one line.
    pub fn take_transcript(&mut self) -> Vec<String> {
        let lines = std::mem::take(&mut self.transcript);
        let mut said: Vec<(&String, usize)> = Vec::new();
        for line in &lines {
            let before = said.iter_mut().find(|(other, _)| *other == line);
            match before {
                Some((_, times)) if line.contains(" -> ") => *times += 1,
                _ => said.push((line, 1)),
            }
        }
        let said = said.into_iter().map(|(line, times)| match times {
            1 => line.clone(),
            times => format!("{line}  ({times} times)"),
        });
        said.collect()
    }

    /// Returns the first violation of each property, in the order in which they occurred.
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Records a violation, which appears in the transcript regardless of the verbosity.
    pub(crate) fn report(&mut self, property: Property, evidence: String) {
        if self.violations.iter().all(|old| old.property != property) {
            let violation = Violation { property, evidence };
            self.transcript.push(violation.to_string());
            self.violations.push(violation);
        }
    }

    pub(crate) fn machine(&mut self, id: u64) -> &mut Machine {
        let machine = self.machines.get_mut(&id);
        machine.unwrap_or_else(|| panic!("there is no replica {id}"))
    }

    pub(crate) fn print(&mut self, line: String) {
        if matches!(self.verbosity, Verbosity::All | Verbosity::Decisions) {
            self.transcript.push(line);
        }
    }

    fn print_answer(&mut self, line: String) {
        if self.verbosity != Verbosity::Nothing {
            self.transcript.push(line);
        }
    }

    fn print_detail(&mut self, line: String) {
        if self.verbosity == Verbosity::All {
            self.transcript.push(line);
        }
    }

    /// Passes an input to a replica and processes its outputs.
    pub(crate) fn step(&mut self, id: u64, input: Input) {
        self.machine(id).step(input);
        self.drain(id);
    }

    /// Processes a replica's outputs until there are none left. The `hold` command postpones the
    /// processing.
    pub(crate) fn drain(&mut self, id: u64) {
        let machine = self.machine(id);
        if machine.raft.is_none() || std::mem::take(&mut machine.is_held) {
            return;
        }
        while self.drain_once(id) {}
        self.show_committed(id);
        self.check(id);
        self.accept_joiners(id);
    }

    fn drain_once(&mut self, id: u64) -> bool {
        if let Some(reply) = self.machine(id).acknowledgement.take() {
            self.send(*reply);
        }
        let before = self.machine(id).disk_after_writes().hard_state;
        let outputs = self.machine(id).outputs();
        let mut inputs = Vec::new();
        // Omit `FollowerMatched`, which every new leader reports for every follower.
        let is_told = |event: &&RaftEvent| !matches!(event, RaftEvent::FollowerMatched(_));
        for event in outputs.events.iter().filter(is_told) {
            let line = format!("{id} {}", transcript::event(event));
            match event {
                RaftEvent::FollowerMatched(_) => {}
                RaftEvent::ElectionStarted(_)
                | RaftEvent::VoteRejected(..)
                | RaftEvent::Ignored(_, IgnoreReason::RecipientMismatch) => self.print_detail(line),
                _ => self.print(line),
            }
        }
        let mut proposed = Vec::new();
        if let Some(write) = outputs.write {
            let prefix = self.machine(id).prefix();
            let own = write
                .entries
                .iter()
                .filter(|entry| entry.proposal >> 32 == prefix);
            proposed.extend(own.map(|entry| (entry.proposal, Ok(entry.position))));
            let known = (before.current_term, before.voted_for);
            self.print_detail(format!("{id} disk   {}", transcript::write(&write, known)));
            self.machine(id)
                .writes
                .push_back((write, outputs.acknowledgement));
        }
        for message in outputs.messages {
            self.send(*message);
        }
        let rejected = outputs.rejected.into_iter();
        proposed.extend(rejected.map(|(number, rejection)| (number, Err(rejection))));
        for (number, answer) in proposed {
            let what = self.tickets[number as u32 as usize - 1].clone();
            self.print_answer(match answer {
                Ok(position) => format!("{id} proposed {what} at {position}"),
                Err(rejection) => format!(
                    "{id} proposed {what}: {}",
                    transcript::rejection(&rejection)
                ),
            });
        }
        for (ticket, answer) in outputs.reads {
            let what = self.tickets[ticket as usize].clone();
            self.print_answer(match &answer {
                Ok(index) => format!("{id} reads {what} once {index} is applied"),
                Err(rejection) => format!("{id} reads {what}: {rejection:?}"),
            });
            if let Ok(index) = answer {
                self.check_read(id, ticket, index);
            }
        }
        for query in outputs.queries {
            let what = transcript::payload(&query.query);
            let from = query.from.replica;
            let index = query.index;
            self.print_answer(format!(
                "{id} handles query {what} from {from} once {index} is applied"
            ));
            self.machine(id).queries.push_back(query);
        }
        for (ticket, answer) in outputs.query_responses {
            let what = self.tickets[ticket as usize].clone();
            self.print_answer(format!(
                "{id} gets the response to {what}: {}",
                transcript::payload(&answer.expect("query should succeed"))
            ));
        }
        if let Some(base) = outputs.install {
            self.print(format!("{id} installs snapshot {}", base.position));
            let index = base.position.index;
            inputs.extend(self.machine(id).report_applied(index));
        }
        self.show_committed(id);
        inputs.extend(self.apply(id, outputs.apply));
        for fetch in outputs.fetch {
            let first = fetch.first;
            let last = fetch.last;
            let to = fetch.to;
            let follower = transcript::member(to);
            self.print_detail(format!("{id} fetches {first}-{last} for {follower}"));
            let machine = self.machine(id);
            if !machine.is_disk_hung {
                let entries = if machine.is_log_unreadable {
                    Vec::new()
                } else {
                    machine.disk_after_writes().read(first, last)
                };
                inputs.push(Input::Fetched(to, entries));
            }
        }
        for snapshot in self.machine(id).snapshots_due() {
            self.send(snapshot);
        }
        let stored = outputs.chunks.into_iter();
        inputs.extend(stored.map(|(_, chunk)| Input::SnapshotStored(chunk.base)));
        let is_more = !inputs.is_empty();
        for input in inputs {
            self.machine(id).step(input);
        }
        is_more
    }

    fn apply(&mut self, id: u64, apply: Apply) -> Option<Input> {
        let entries = match apply {
            Apply::Nothing => return None,
            Apply::Entries(runs) => runs.concat(),
            Apply::Stored { first, last } => {
                let entries = self.machine(id).disk.read(first, last);
                assert_eq!(
                    entries.len() as u64,
                    last + 1 - first,
                    "entries to apply are missing on disk"
                );
                entries
            }
        };
        for entry in &entries {
            if let Some(applied) = transcript::applied(entry) {
                self.print(format!("{id} {applied}"));
            }
        }
        let index = entries.last()?.position.index;
        self.machine(id).report_applied(index)
    }

    fn show_committed(&mut self, id: u64) {
        let machine = self.machine(id);
        let committed = machine.raft().commit_index();
        if machine.shown_committed != committed {
            machine.shown_committed = committed;
            self.print(format!("{id} committed {committed}"));
        }
    }

    fn send(&mut self, message: Message) {
        let link = (message.from.replica.0, message.to.replica.0);
        let said = transcript::message(&message, &mut self.rounds);
        let is_bulk = message.class() == MessageClass::Bulk && self.cut_bulk.contains(&link);
        let lost = self.cut.contains(&link) || is_bulk;
        if !lost {
            let [from, to] = [message.from, message.to].map(transcript::member);
            self.print_detail(format!("{from} -> {to}   {said}"));
        }
        self.check_persisted(&message);
        if !lost {
            self.links.entry(link).or_default().push_back(message);
        }
    }

    pub(crate) fn deliver(&mut self, to: u64, message: Message) {
        if self.machines.contains_key(&to) {
            self.step(to, Input::Message(message.into()));
        }
    }

    /// Delivers the selected pending messages, link by link. Returns whether any message was
    /// delivered.
    pub(crate) fn deliver_all(&mut self, wanted: impl Fn(&Message) -> bool) -> bool {
        let mut delivered = false;
        for link in self.links.keys().copied().collect::<Vec<_>>() {
            let waiting = std::mem::take(self.links.get_mut(&link).expect("link should exist"));
            let (now, later) = waiting.into_iter().partition(&wanted);
            *self.links.get_mut(&link).expect("link should exist") = later;
            for message in now as VecDeque<Message> {
                delivered = true;
                self.deliver(link.1, message);
            }
        }
        delivered
    }

    /// Delivers the messages that are pending now, but not the replies to them. Returns whether
    /// there were any.
    pub(crate) fn deliver_pending(&mut self) -> bool {
        let links = std::mem::take(&mut self.links);
        let has_messages = links.values().any(|queue| !queue.is_empty());
        for ((_, to), queue) in links {
            for message in queue {
                self.deliver(to, message);
                self.sync_if_automatic();
            }
        }
        has_messages
    }

    pub(crate) fn sync_if_automatic(&mut self) {
        while self.syncs_automatically && self.flush_some(|_| true) {}
    }

    fn flush_some(&mut self, wanted: impl Fn(u64) -> bool) -> bool {
        let mut flushed = false;
        let ids: Vec<u64> = self.machines.keys().copied().collect();
        for id in ids.into_iter().filter(|id| wanted(*id)) {
            let machine = self.machine(id);
            if machine.raft.is_some() && !machine.writes.is_empty() && !machine.is_disk_hung {
                flushed = true;
                machine.flush(usize::MAX);
                self.drain(id);
            }
        }
        flushed
    }

    /// Delivers messages and syncs writes until none are pending.
    pub(crate) fn settle(&mut self) {
        self.until_idle(|world| world.deliver_all(|_| true) | world.flush_some(|_| true));
    }

    /// Repeats `round` until it returns `false`. With a bug, replicas may never stop replying to
    /// each other.
    pub(crate) fn until_idle(&mut self, round: impl Fn(&mut Self) -> bool) {
        let ends = (0..1000).any(|_| !round(self));
        assert!(ends, "the replicas exchange messages without end");
    }

    /// Elects `id` with the votes of `voters`. The voters' clocks are first advanced by an election
    /// timeout, so that leader stickiness no longer applies.
    pub(crate) fn elect(&mut self, id: u64, voters: &[u64]) {
        let is_vote =
            |m: &Message| matches!(m.body, Body::RequestVote(_) | Body::RequestVoteReply(_));
        let is_asked = |id| voters.contains(&id);
        let is_ballot =
            |m: &Message| is_vote(m) && (is_asked(m.from.replica.0) || is_asked(m.to.replica.0));
        for &voter in voters {
            let machine = self.machine(voter);
            machine.clock += machine.config.timing.election.as_nanos() as u64;
        }
        // The candidate may first have to discover the current term from a rejection.
        for _ in 0..3 {
            let machine = self.machine(id);
            machine.clock = machine.clock.max(machine.raft().deadline().unwrap());
            self.step(id, Input::Wake);
            while self.machines[&id].raft().state() != State::Leader
                && (self.deliver_all(is_ballot) || self.flush_some(|m| m == id || is_asked(m)))
            {
            }
            if self.machines[&id].raft().state() == State::Leader {
                break;
            }
        }
        let state = self.machines[&id].raft().state();
        assert_eq!(state, State::Leader, "{id} was not elected by {voters:?}");
        for link in self.links.values_mut() {
            link.retain(|message| !is_vote(message));
        }
    }
}
