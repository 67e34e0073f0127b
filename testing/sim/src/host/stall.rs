//! Stalled replicas, whose process is paused or whose disk hangs. Their events are deferred.

use littleraft::internal::TaskKind;

use crate::events::SimEvent;

/// The reason why a replica is stalled, and its deferred events.
#[derive(Default)]
pub(crate) struct Stall {
    pub(crate) is_paused: bool,
    pub(crate) disk_hangs: bool,
    waiting: Vec<SimEvent>,
}

impl Stall {
    /// Returns the event if it can run now, and defers it otherwise.
    pub(crate) fn admit(&mut self, event: SimEvent) -> Option<SimEvent> {
        if !self.defers(&event) {
            return Some(event);
        }
        self.waiting.push(event);
        None
    }

    pub(crate) fn into_deferred(self) -> Vec<SimEvent> {
        self.waiting
    }

    fn defers(&self, event: &SimEvent) -> bool {
        let needs_disk = match event {
            SimEvent::Run { task, .. } => {
                !matches!(task.kind, TaskKind::Raft | TaskKind::ReadSnapshot)
            }
            _ => false,
        };
        self.is_paused || (self.disk_hangs && needs_disk)
    }
}
