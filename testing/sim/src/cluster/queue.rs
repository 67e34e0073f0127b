//! The scheduled events.

use std::collections::BTreeMap;

use super::world::SimEvent;

/// Events in the order of their times, and then of their scheduling.
#[derive(Default)]
pub(super) struct EventQueue {
    events: BTreeMap<(u64, u64), SimEvent>,
    last_number: u64,
}

impl EventQueue {
    pub(super) fn push(&mut self, time: u64, event: SimEvent) {
        self.last_number += 1;
        self.events.insert((time, self.last_number), event);
    }

    /// Removes the next event, and returns it with its time.
    pub(super) fn pop(&mut self) -> Option<(u64, SimEvent)> {
        let ((time, _), event) = self.events.pop_first()?;
        Some((time, event))
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &SimEvent> {
        self.events.values()
    }

    pub(super) fn cancel(&mut self, is_cancelled: impl Fn(&SimEvent) -> bool) {
        self.events.retain(|_, event| !is_cancelled(event));
    }
}
