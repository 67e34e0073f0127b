//! Derives observer events from the inputs and outputs of the Raft core.

use std::time::Duration;

use littleraft_core::{Input, Raft, RaftEvent, ReplicaId};

use crate::event::Event;
use crate::telemetry::peer_faults::PeerFaults;

/// The undelivered events, and the state needed to derive new ones.
pub(crate) struct EventCollector {
    events: Vec<Event>,
    peer_faults: PeerFaults,
    /// The followers that were stalled at the last check.
    stalled: Vec<ReplicaId>,
    /// The last membership version that was reported.
    members_version: u64,
    /// The lowest effective election timeout since an increase was last reported.
    lowest_timeout: Duration,
}

impl EventCollector {
    pub(crate) fn new(members_version: u64) -> Self {
        Self {
            events: Vec::new(),
            peer_faults: PeerFaults::default(),
            stalled: Vec::new(),
            members_version,
            lowest_timeout: Duration::ZERO,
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
        self.inspect_timeout(raft);
        std::mem::take(&mut self.events)
    }

    /// Reports a timeout that has doubled, except for the backoff between elections.
    fn inspect_timeout(&mut self, raft: &Raft) {
        let (configured, timeout) = (raft.config().timing.election, raft.election_timeout());
        self.lowest_timeout = self.lowest_timeout.clamp(configured, timeout);
        if timeout >= 2 * self.lowest_timeout && raft.leader().is_some() {
            self.lowest_timeout = timeout;
            self.events.push(Event::TimeoutDoubled(timeout));
        }
    }
}
