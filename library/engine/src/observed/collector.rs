//! Finds the events for the observer in what goes into the algorithm, and in what comes out of it.

use little_raft_core::message::Body;
use little_raft_core::{Input, Message, Now, Raft, RaftEvent, State};

use crate::event::Event;
use crate::observed::peer_faults::PeerFaults;
use crate::observed::round_trips::RoundTrips;
use crate::observed::stages::{Reached, Stages};

/// The events that were not told yet, and what is needed to find more.
pub(crate) struct EventCollector {
    events: Vec<Event>,
    /// Whether somebody wants to know how long writes and answers take.
    is_observed: bool,
    peer_faults: PeerFaults,
    pub(crate) stages: Stages,
    round_trips: RoundTrips,
    /// The version of the membership that was told last.
    members_version: u64,
}

impl EventCollector {
    pub(crate) fn new(is_observed: bool, members_version: u64) -> Self {
        Self {
            events: Vec::new(),
            is_observed,
            peer_faults: PeerFaults::default(),
            stages: Stages::default(),
            round_trips: RoundTrips::default(),
            members_version,
        }
    }

    pub(crate) fn add(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Looks at an input that concerns the algorithm alone.
    pub(crate) fn look_at_input(&mut self, input: &Input) {
        self.events.extend(match input {
            Input::HasDiskSpace(true) => Some(Event::DiskFree),
            Input::HasDiskSpace(false) => Some(Event::DiskFull),
            _ => None,
        });
    }

    /// Looks at a message before the algorithm gets it.
    pub(crate) fn look_at_message(&mut self, now: Now, raft: &Raft, message: &Message) {
        let Body::AppendEntriesReply(reply) = &message.body else {
            return;
        };
        let from = message.from;
        let is_member = raft.membership().member(from).is_some();
        if raft.state() == State::Leader && is_member {
            let shortest = self.round_trips.add(now.monotonic, from, reply.stamp.sent);
            let event = shortest.map(|time| Event::RoundTrip(from, time));
            self.events.extend(event);
        }
    }

    /// The algorithm has this to say.
    pub(crate) fn look_at_event(&mut self, event: RaftEvent) {
        if self.peer_faults.is_news(&event) {
            self.events.push(Event::Raft(event));
        }
    }

    /// Takes out all events, with what has changed in the algorithm since the last time. The state machine has applied up to
    /// `applied`.
    pub(crate) fn take(&mut self, now: Now, raft: &Raft, applied: u64) -> Vec<Event> {
        let membership = raft.membership();
        if membership.version != self.members_version {
            self.members_version = membership.version;
            self.events.push(Event::Members(membership.clone()));
        }
        if self.is_observed || self.stages.has_stopwatches {
            let reached = Reached {
                last: raft.last().index,
                durable: raft.durable(),
                committed: raft.committed(),
                applied,
            };
            let term = (raft.term(), raft.state() == State::Leader);
            let passed = self.stages.look(now.monotonic, term, reached);
            let events = passed
                .into_iter()
                .map(|(stage, time)| Event::Stage(stage, time));
            self.events.extend(events);
        }
        std::mem::take(&mut self.events)
    }
}
