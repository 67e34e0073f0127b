//! The simulated cluster: all replicas and the network between them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use littleraft_core::message::{Body, MessageClass};
use littleraft_core::{Apply, IgnoreReason, Input, MemberId, Message, RaftEvent, ReadRound, State};

use crate::checks::{Commit, Property, Violation};
use crate::host::Host;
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
    Results,
    Nothing,
}

/// Renumbers read rounds as 1, 2, 3 in order of their appearance in the transcript.
#[derive(Default)]
pub struct Rounds(Vec<ReadRound>);

impl Rounds {
    /// Returns the suffix of a transcript line, which is empty for a message without a read round.
    pub fn label(&mut self, round: ReadRound) -> String {
        if round == ReadRound::default() {
            return String::new();
        }
        let known = self.0.iter().position(|&known| known == round);
        let offset = known.unwrap_or_else(|| {
            self.0.push(round);
            self.0.len() - 1
        });
        format!(", read round {}", offset + 1)
    }
}

/// A simulated cluster. It is empty until [`run_command`](Self::run_command) starts one.
#[derive(Default)]
pub struct World {
    pub(crate) hosts: BTreeMap<u64, Host>,
    /// The data directories that `unmount` has put aside.
    pub(crate) unmounted: BTreeMap<u64, Host>,
    pub(crate) links: BTreeMap<(u64, u64), VecDeque<Message>>,
    /// Links that drop all messages.
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// Links that drop bulk messages.
    pub(crate) cut_bulk: BTreeSet<(u64, u64)>,
    /// Copies of messages for the `replay` command.
    pub(crate) copies: BTreeMap<String, Vec<Message>>,
    pub(crate) verbosity: Verbosity,
    /// The description of each proposal or read, by ticket.
    pub(crate) tickets: Vec<String>,
    /// Whether pending writes complete after each command.
    pub(crate) syncs_automatically: bool,
    pub(crate) rounds: Rounds,
    transcript: Vec<String>,
    violations: Vec<Violation>,
    /// For each read, by ticket, the index of the last command that was committed before it
    /// started.
    pub(crate) reads: BTreeMap<u64, u64>,
    /// The committed entry at each index and the leader of each term, as first observed.
    pub(crate) committed: BTreeMap<u64, Commit>,
    pub(crate) leaders: BTreeMap<u64, MemberId>,
    /// The replica that still has committed entries that all other replicas have lost.
    pub(crate) retains_lost_entries: Option<u64>,
}

impl World {
    /// Returns the transcript since the last call, with identical messages merged into one line.
    pub fn take_transcript(&mut self) -> Vec<String> {
        let lines = std::mem::take(&mut self.transcript);
        let mut merged: Vec<(&String, usize)> = Vec::new();
        for line in &lines {
            let before = merged.iter_mut().find(|(other, _)| *other == line);
            match before {
                Some((_, times)) if line.contains(" -> ") => *times += 1,
                _ => merged.push((line, 1)),
            }
        }
        let merged = merged.into_iter().map(|(line, times)| match times {
            1 => line.clone(),
            times => format!("{line}  ({times} times)"),
        });
        merged.collect()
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

    pub(crate) fn host(&mut self, id: u64) -> &mut Host {
        let host = self.hosts.get_mut(&id);
        host.unwrap_or_else(|| panic!("there is no replica {id}"))
    }

    pub(crate) fn print(&mut self, line: String) {
        if matches!(self.verbosity, Verbosity::All | Verbosity::Decisions) {
            self.transcript.push(line);
        }
    }

    fn print_result(&mut self, line: String) {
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
        self.host(id).step(input);
        self.drain(id);
    }

    /// Processes a replica's outputs until there are none left. The `hold` command postpones the
    /// processing.
    pub(crate) fn drain(&mut self, id: u64) {
        let host = self.host(id);
        if host.raft.is_none() || std::mem::take(&mut host.postpones_outputs) {
            return;
        }
        while self.drain_once(id) {}
        self.show_committed(id);
        self.check(id);
        self.accept_joiners(id);
    }

    fn drain_once(&mut self, id: u64) -> bool {
        if let Some(reply) = self.host(id).acknowledgment.take() {
            self.send(*reply);
        }
        let before = self.host(id).disk_after_writes().hard_state;
        let outputs = self.host(id).outputs();
        let mut inputs = Vec::new();
        for event in &outputs.events {
            let line = format!("{id} {}", transcript::event(event));
            match event {
                // Every new leader reports this for every follower.
                RaftEvent::FollowerMatched(_) => {}
                RaftEvent::ElectionStarted(_)
                | RaftEvent::VoteRejected(..)
                | RaftEvent::Ignored(_, IgnoreReason::RecipientMismatch) => self.print_detail(line),
                _ => self.print(line),
            }
        }
        let mut proposed = Vec::new();
        if let Some(write) = outputs.write {
            let prefix = self.host(id).prefix();
            let own = write.entries.iter().filter(|entry| entry.proposal >> 32 == prefix);
            proposed.extend(own.map(|entry| (entry.proposal, Ok(entry.position))));
            let known = (before.current_term, before.voted_for);
            self.print_detail(format!("{id} disk   {}", transcript::write(&write, known)));
            self.host(id).writes.push_back((write, outputs.acknowledgment));
        }
        for message in outputs.messages {
            self.send(*message);
        }
        let rejected = outputs.rejected.into_iter();
        proposed.extend(rejected.map(|(number, rejection)| (number, Err(rejection))));
        for (number, outcome) in proposed {
            let description = self.tickets[number as u32 as usize - 1].clone();
            self.print_result(match outcome {
                Ok(position) => format!("{id} proposed {description} at {position}"),
                Err(rejection) => {
                    format!("{id} proposed {description}: {}", transcript::rejection(&rejection))
                }
            });
        }
        for (ticket, outcome) in outputs.reads {
            let description = self.tickets[ticket as usize].clone();
            self.print_result(match &outcome {
                Ok(index) => format!("{id} reads {description} once {index} is applied"),
                Err(rejection) => format!("{id} reads {description}: {rejection:?}"),
            });
            if let Ok(index) = outcome {
                self.check_read(id, ticket, index);
            }
        }
        for query in outputs.queries {
            let description = transcript::payload(&query.query);
            let from = query.from.replica;
            let index = query.index;
            self.print_result(format!(
                "{id} handles query {description} from {from} once {index} is applied"
            ));
            self.host(id).queries.push_back(query);
        }
        for (ticket, response) in outputs.query_responses {
            let description = self.tickets[ticket as usize].clone();
            self.print_result(format!(
                "{id} gets the response to {description}: {}",
                transcript::payload(&response.expect("query should succeed"))
            ));
        }
        if let Some(base) = outputs.install {
            self.print(format!("{id} installs snapshot {}", base.position));
            let index = base.position.index;
            inputs.extend(self.host(id).report_applied(index));
        }
        self.show_committed(id);
        inputs.extend(self.apply(id, outputs.apply));
        for fetch in outputs.fetch {
            let first = fetch.first;
            let last = fetch.last;
            let to = fetch.to;
            let follower = transcript::member(to);
            self.print_detail(format!("{id} fetches {first}-{last} for {follower}"));
            let host = self.host(id);
            if !host.is_disk_hung {
                let entries = if host.is_log_unreadable {
                    Vec::new()
                } else {
                    host.disk_after_writes().read(first, last)
                };
                inputs.push(Input::Fetched(to, entries));
            }
        }
        for snapshot in self.host(id).snapshots_due() {
            self.send(snapshot);
        }
        let stored = outputs.chunks.into_iter();
        inputs.extend(stored.map(|(_, chunk)| Input::SnapshotStored(chunk.base)));
        let has_inputs = !inputs.is_empty();
        for input in inputs {
            self.host(id).step(input);
        }
        has_inputs
    }

    fn apply(&mut self, id: u64, apply: Apply) -> Option<Input> {
        let entries = match apply {
            Apply::Nothing => return None,
            Apply::Entries(runs) => runs.concat(),
            Apply::Stored { first, last } => {
                let entries = self.host(id).disk.read(first, last);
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
        self.host(id).report_applied(index)
    }

    fn show_committed(&mut self, id: u64) {
        let host = self.host(id);
        let committed = host.raft().commit_index();
        if host.shown_committed != committed {
            host.shown_committed = committed;
            self.print(format!("{id} committed {committed}"));
        }
    }

    fn send(&mut self, message: Message) {
        let link = (message.from.replica.0, message.to.replica.0);
        let text = transcript::message(&message, &mut self.rounds);
        let is_bulk = message.class() == MessageClass::Bulk && self.cut_bulk.contains(&link);
        let lost = self.cut.contains(&link) || is_bulk;
        if !lost {
            let [from, to] = [message.from, message.to].map(transcript::member);
            self.print_detail(format!("{from} -> {to}   {text}"));
        }
        self.check_persisted(&message);
        if !lost {
            self.links.entry(link).or_default().push_back(message);
        }
    }

    pub(crate) fn deliver(&mut self, to: u64, message: Message) {
        if self.hosts.contains_key(&to) {
            self.step(to, Input::Message(message.into()));
        }
    }

    /// Delivers the selected pending messages, link by link. Returns whether any message was
    /// delivered.
    pub(crate) fn deliver_all(&mut self, is_selected: impl Fn(&Message) -> bool) -> bool {
        let mut delivered = false;
        for link in self.links.keys().copied().collect::<Vec<_>>() {
            let waiting = std::mem::take(self.links.get_mut(&link).expect("link should exist"));
            let (now, later): (VecDeque<_>, _) = waiting.into_iter().partition(&is_selected);
            *self.links.get_mut(&link).expect("link should exist") = later;
            for message in now {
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
        while self.syncs_automatically && self.sync_some(|_| true) {}
    }

    fn sync_some(&mut self, is_selected: impl Fn(u64) -> bool) -> bool {
        let mut has_synced = false;
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        for id in ids.into_iter().filter(|id| is_selected(*id)) {
            let host = self.host(id);
            if host.raft.is_some() && !host.writes.is_empty() && !host.is_disk_hung {
                has_synced = true;
                host.sync(usize::MAX);
                self.drain(id);
            }
        }
        has_synced
    }

    /// Delivers messages and syncs writes until none are pending.
    pub(crate) fn settle(&mut self) {
        self.until_idle(|world| world.deliver_all(|_| true) | world.sync_some(|_| true));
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
        let is_vote = |message: &Message| {
            matches!(message.body, Body::RequestVote(_) | Body::RequestVoteReply(_))
        };
        let is_voter = |id| voters.contains(&id);
        let involves_voters = |message: &Message| {
            is_vote(message) && (is_voter(message.from.replica.0) || is_voter(message.to.replica.0))
        };
        for &voter in voters {
            let host = self.host(voter);
            host.clock += host.config.timing.election.as_nanos() as u64;
        }
        // The candidate may first have to discover the current term from a rejection.
        for _ in 0..3 {
            let host = self.host(id);
            host.clock = host.clock.max(host.raft().deadline().unwrap().as_nanos());
            self.step(id, Input::Wake);
            while self.hosts[&id].raft().state() != State::Leader
                && (self.deliver_all(involves_voters)
                    || self.sync_some(|other| other == id || is_voter(other)))
            {}
            if self.hosts[&id].raft().state() == State::Leader {
                break;
            }
        }
        let state = self.hosts[&id].raft().state();
        assert_eq!(state, State::Leader, "{id} was not elected by {voters:?}");
        for link in self.links.values_mut() {
            link.retain(|message| !is_vote(message));
        }
    }
}
