//! A watch of the server's own, for those who wait for a key to change.

use std::sync::Arc;

use little_raft_api::mvccpb::Event;
use tonic::Status;

use super::hub::Hub;
use super::mailbox::Mailbox;
use crate::store::Wanted;

/// The only watch in its mailbox.
const WATCH: i64 = 0;

/// Gives the events that it wants, in order.
pub struct Follow {
    hub: Arc<Hub>,
    mailbox: Arc<Mailbox>,
    wanted: Wanted,
    /// The first revision whose events it has not given.
    next: i64,
}

impl Follow {
    /// Begins with the events of revision `from`.
    ///
    /// # Panics
    /// If it wants an empty range.
    pub fn new(hub: &Arc<Hub>, wanted: Wanted, from: i64) -> Self {
        let mailbox = hub.open();
        let has_keys = hub.add(&wanted, WATCH, &mailbox);
        assert!(has_keys, "a range that is followed has keys");
        if from <= hub.revisions().0 {
            mailbox.put(WATCH, from);
        }
        Self {
            hub: Arc::clone(hub),
            mailbox,
            wanted,
            next: from,
        }
    }

    /// Waits for events. Returns `None` if the next ones are compacted.
    ///
    /// # Errors
    /// If the store is damaged.
    pub async fn next(&mut self) -> Result<Option<Vec<Event>>, Status> {
        loop {
            let due = self.mailbox.take().await;
            let read = self
                .hub
                .read(&self.mailbox, due, &self.wanted, &mut self.next);
            match read.await? {
                None => return Ok(None),
                Some((events, ..)) if !events.is_empty() => return Ok(Some(events)),
                Some(_) => {}
            }
        }
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        self.hub.remove(&self.wanted, WATCH, &self.mailbox);
    }
}
