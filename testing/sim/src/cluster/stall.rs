//! Stalled replicas, whose process is paused or whose disk hangs. Their events are deferred.

use std::fmt::Debug;
use std::mem;

use littleraft::internal::TaskKind;
use littleraft::raw::RawStateMachine;

use super::world::{SimEvent, World};
use crate::clock::MILLI;

/// The reason why a replica is stalled, and its deferred events.
#[derive(Default)]
pub(super) struct Stall {
    pub(super) is_paused: bool,
    pub(super) disk_hangs: bool,
    waiting: Vec<SimEvent>,
}

impl Stall {
    fn holds_up(&self, due: &SimEvent) -> bool {
        let needs_disk = match due {
            SimEvent::Run { task, .. } => {
                !matches!(task.kind, TaskKind::Raft | TaskKind::ReadSnapshot)
            }
            _ => false,
        };
        self.is_paused || self.disk_hangs && needs_disk
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn stall(&mut self, id: u64) -> &mut Stall {
        &mut self.hosts.get_mut(&id).expect("replica should exist").stall
    }

    /// Returns the event if it can run now, and defers it otherwise.
    pub(super) fn unless_held_up(&mut self, due: SimEvent) -> Option<SimEvent> {
        let id = match &due {
            SimEvent::Run { id, .. } | SimEvent::Wake { id, .. } => *id,
            SimEvent::Unreachable { id, .. } | SimEvent::Crashed { id, .. } => *id,
            SimEvent::Arrive(to, _) => *to,
            _ => return Some(due),
        };
        let Some(host) = self.hosts.get_mut(&id) else {
            return Some(due);
        };
        if !host.stall.holds_up(&due) {
            return Some(due);
        }
        host.stall.waiting.push(due);
        None
    }

    /// Resumes a stalled replica. Deferred events run in random order, because in production they
    /// are handled by different threads.
    pub(super) fn resume(&mut self, id: u64) {
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        let stall = mem::take(&mut host.stall);
        if stall.is_paused {
            self.checks.resumed(id, self.now);
        }
        for due in stall.waiting {
            let after = self.random.below(2 * MILLI);
            self.at(after, due);
        }
    }
}
