//! The events of a run, and their queue.

use std::collections::BTreeMap;

use littleraft_core::Message;
use littleraft_testing::internal::executor::TaskId;

/// A scheduled event.
pub(crate) enum SimEvent {
    /// A task is polled, if the process that began in this incarnation still exists.
    Run { id: u64, incarnation: u64, task: TaskId },
    /// A timer of that process is due.
    Wake { id: u64, incarnation: u64 },
    /// A message arrives at a host, which may not be the intended one.
    Arrive(u64, Box<Message>),
    /// A host restarts, and immediately receives this message again.
    Repeat(u64, Box<Message>),
    /// A replica is notified that its messages to a peer may have been lost.
    Unreachable { id: u64, address: String },
    /// A replica's transport reports that a peer has crashed.
    Crashed { id: u64, address: String },
    /// A host starts a process, unless it has one.
    Start(u64),

    /// A client sends a request to any replica.
    Request,
    /// A client that was waiting for this leader sends a request.
    RequestTo(u64),
    /// Clients keep sending requests to this replica until the given time.
    RequestUntil { id: u64, until: u64 },
    /// Each leader runs its background tasks.
    RunLeaderTasks,
    /// The operator takes the next step in the replacement of a lost member.
    Operate,
    /// The operator checks for replicas that need help in order to join.
    Supervise,

    /// A random fault is injected.
    Fault,
    /// A fault is injected into a replica that is receiving a snapshot.
    Interrupt(u64),
    /// A replica is partitioned from all others.
    Isolate(u64),
    /// A leader is about to be partitioned, while its clients keep sending requests.
    IsolateLeader(u64),
    /// A leader that was paused during a read confirmation round resumes.
    EndOfPause(u64),
    /// The cluster is partitioned during this leader's membership change.
    PartitionDuringChange(u64),
    /// That partition ends. `committed` is the leader's commit index at its start.
    EndOfPartition { leader: u64, committed: u64 },
    /// All faults of a host end.
    EndFaults(u64),
    /// Restores the links of a host, whose other faults continue.
    Reconnect(u64),
}

/// Events in the order of their times, and then of their scheduling.
#[derive(Default)]
pub(crate) struct EventQueue {
    events: BTreeMap<(u64, u64), SimEvent>,
    last_number: u64,
}

impl EventQueue {
    pub(crate) fn push(&mut self, time: u64, event: SimEvent) {
        self.last_number += 1;
        self.events.insert((time, self.last_number), event);
    }

    /// Removes the next event, and returns it with its time.
    pub(crate) fn pop(&mut self) -> Option<(u64, SimEvent)> {
        let ((time, _), event) = self.events.pop_first()?;
        Some((time, event))
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &SimEvent> {
        self.events.values()
    }

    pub(crate) fn cancel(&mut self, is_cancelled: impl Fn(&SimEvent) -> bool) {
        self.events.retain(|_, event| !is_cancelled(event));
    }
}
