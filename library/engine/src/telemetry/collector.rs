//! Derives observer events from the inputs and outputs of the Raft core.

use littleraft_core::message::Body;
use littleraft_core::{Input, Message, Now, Raft, RaftEvent, ReplicaId, State};

use crate::event::Event;
use crate::telemetry::peer_faults::PeerFaults;
use crate::telemetry::round_trips::RoundTrips;

/// The undelivered events, and the state needed to derive new ones.
pub(crate) struct EventCollector {
    events: Vec<Event>,
    peer_faults: PeerFaults,
    round_trips: RoundTrips,
    /// The followers that were stalled at the last check.
    stalled: Vec<ReplicaId>,
    /// The last membership version that was reported.
    members_version: u64,
}

impl EventCollector {
    pub(crate) fn new(members_version: u64) -> Self {
        Self {
            events: Vec::new(),
            peer_faults: PeerFaults::default(),
            round_trips: RoundTrips::default(),
            stalled: Vec::new(),
            members_version,
        }
    }

    pub(crate) fn add(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Inspects an input to the Raft core.
    pub(crate) fn inspect_input(&mut self, input: &Input) {
        self.events.extend(match input {
            Input::HasDiskSpace(true) => Some(Event::DiskFree),
            Input::HasDiskSpace(false) => Some(Event::DiskFull),
            _ => None,
        });
    }

    /// Inspects a message before the Raft core processes it.
    pub(crate) fn inspect_message(&mut self, now: Now, raft: &Raft, message: &Message) {
        let Body::AppendEntriesReply(reply) = &message.body else {
            return;
        };
        let from = message.from.replica;
        let is_member = raft.membership().member(from).is_some();
        if raft.state() == State::Leader && is_member {
            let shortest = self.round_trips.add(now.monotonic, from, reply.stamp.sent);
            let event = shortest.map(|time| Event::RoundTrip(from, time));
            self.events.extend(event);
        }
    }

    /// Records an event from the Raft core.
    pub(crate) fn inspect_event(&mut self, event: RaftEvent) {
        if self.peer_faults.should_report(&event) {
            self.events.push(Event::Raft(event));
        }
    }

    /// Takes all events, including those for changes in the Raft core since the last call.
    pub(crate) fn take(&mut self, raft: &Raft) -> Vec<Event> {
        let membership = raft.membership();
        if membership.version != self.members_version {
            self.members_version = membership.version;
            self.events.push(Event::Members(membership.clone()));
        }
        let stalled = Vec::from_iter(
            raft.followers()
                .filter(|it| it.is_stalled)
                .map(|it| it.id.replica),
        );
        let new = stalled.iter().filter(|id| !self.stalled.contains(id));
        self.events.extend(new.copied().map(Event::FollowerStalled));
        self.stalled = stalled;
        std::mem::take(&mut self.events)
    }
}
