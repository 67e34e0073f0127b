//! An internal watch, for server code that waits for a key to change.

use std::sync::Arc;

use littleraft_api::mvccpb::Event;
use tonic::Status;

use super::hub::Hub;
use super::mailbox::Mailbox;
use crate::store::EventFilter;

/// The ID of the only watch in the mailbox.
const WATCH: i64 = 0;

/// Yields matching events in order.
pub struct EventFollower {
    hub: Arc<Hub>,
    mailbox: Arc<Mailbox>,
    filter: EventFilter,
    /// The first revision that has not been returned yet.
    next: i64,
}

impl EventFollower {
    /// Starts watching at revision `from`.
    ///
    /// # Panics
    ///
    /// Panics if the range is empty.
    pub fn new(hub: &Arc<Hub>, filter: EventFilter, from: i64) -> Self {
        let mailbox = hub.open();
        let has_keys = hub.add(&filter, WATCH, &mailbox);
        assert!(has_keys, "watched range must not be empty");
        if from <= hub.revision() {
            mailbox.put(WATCH, from);
        }
        Self { hub: Arc::clone(hub), mailbox, filter, next: from }
    }

    /// Waits for the next events. Returns `None` if they have been compacted.
    ///
    /// # Errors
    ///
    /// Returns an error if the store is corrupt.
    pub async fn next(&mut self) -> Result<Option<Vec<Event>>, Status> {
        loop {
            let due = self.mailbox.take().await;
            let read = self.hub.read(&self.mailbox, due, &self.filter, &mut self.next);
            match read.await? {
                None => return Ok(None),
                Some((events, ..)) if !events.is_empty() => return Ok(Some(events)),
                Some(_) => {}
            }
        }
    }
}

impl Drop for EventFollower {
    fn drop(&mut self) {
        self.hub.remove(&self.filter, WATCH, &self.mailbox);
    }
}
