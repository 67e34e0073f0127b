//! An index of all watches by key range. The hub examines each write once and wakes only the
//! streams that watch the written key.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use interavl::IntervalTree;
use littleraft_api::mvccpb::Event;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use super::mailbox::{DueWatch, Mailbox};
use super::source::{Source, WatchMemoryPermit};
use crate::command::Caller;
use crate::store::{AuthVersion, Edge, EventFilter, Events, Reader, Rejection, one_key, span};

/// The registry of all watches.
pub struct Hub {
    reader: Reader,
    /// The source from which streams read their events.
    pub source: Source,
    watches: Mutex<IntervalTree<Edge, Watches>>,
    /// The revision up to which all writes have been dispatched to mailboxes. Updated only while
    /// `watches` is locked.
    dispatched: watch::Sender<i64>,
    streams: AtomicU64,
    /// The interval between progress notifications for idle watches that request them.
    pub progress_interval: Duration,
}

/// The watches on one range, keyed by stream ID and watch ID.
type Watches = BTreeMap<(u64, i64), Arc<Mailbox>>;

/// Returns the bounds of the watched range, or `None` if it is empty.
fn keys(filter: &EventFilter) -> Option<Range<Edge>> {
    let keys = span(&filter.key, &filter.range_end);
    (keys.start < keys.end).then_some(keys)
}

impl Hub {
    /// Creates a hub for a store. Idle watches that request progress notifications get one every
    /// `progress_interval`.
    pub fn new(reader: Reader, progress_interval: Duration) -> Self {
        Self {
            progress_interval,
            dispatched: watch::Sender::new(reader.revision()),
            source: Source::new(reader.clone()),
            reader,
            watches: Mutex::default(),
            streams: AtomicU64::new(0),
        }
    }

    /// Dispatches writes to streams until the store is closed.
    pub async fn run(&self) {
        let mut revisions = self.reader.revisions();
        loop {
            let latest = *revisions.borrow_and_update();
            // A store failure is reported elsewhere.
            if self.dispatch_up_to(latest).await.is_err() || revisions.changed().await.is_err() {
                return;
            }
        }
    }

    async fn dispatch_up_to(&self, latest: i64) -> Result<(), Status> {
        let all = EventFilter::all();
        while self.dispatched() < latest && !self.skip_if_idle(latest) {
            match self.source.read(&all, self.dispatched() + 1, true).await? {
                Some(Events { events, up_to, .. }) => self.wake(&events, up_to),
                None => self.wake_all(latest),
            }
        }
        Ok(())
    }

    /// If there are no watches, skips ahead to `latest` and returns `true`.
    fn skip_if_idle(&self, latest: i64) -> bool {
        let watches = self.watches.lock();
        let is_idle = watches.max_interval_end().is_none();
        if is_idle {
            self.dispatched.send_replace(latest);
        }
        is_idle
    }

    fn wake(&self, events: &[Event], up_to: i64) {
        let watches = self.watches.lock();
        for kv in events.iter().filter_map(|event| event.kv.as_ref()) {
            for (_, watches) in watches.iter_overlaps(&one_key(&kv.key)) {
                for ((_, watch), mailbox) in watches {
                    mailbox.put(*watch, kv.mod_revision);
                }
            }
        }
        self.dispatched.send_replace(up_to);
    }

    /// Wakes all watches. This is needed when writes were compacted before they could be
    /// dispatched. Each watch then determines whether it missed any events.
    fn wake_all(&self, up_to: i64) {
        let watches = self.watches.lock();
        let first = self.dispatched() + 1;
        for ((_, watch), mailbox) in watches.iter().flat_map(|(_, watches)| watches) {
            mailbox.put(*watch, first);
        }
        self.dispatched.send_replace(up_to);
    }

    /// Subscribes to the changes after which a stream must check its permissions again.
    pub fn auth_changes(&self) -> watch::Receiver<AuthVersion> {
        self.reader.auth_changes()
    }

    /// Checks the permission to watch a range.
    ///
    /// # Errors
    ///
    /// Returns an error unless the caller may read the entire range.
    pub fn check_permission(&self, caller: &Caller, filter: &EventFilter) -> Result<(), Rejection> {
        let auth = self.reader.auth();
        auth.effective_permissions(caller)?.read(&filter.key, &filter.range_end)
    }

    /// Reads a watch's next events, starting at the later of `next` and `due.revision`. Advances
    /// `next`, and requeues the watch in the mailbox if more events remain. Returns `None` if the
    /// events have been compacted.
    ///
    /// # Errors
    ///
    /// Returns an error if the events cannot be read.
    pub async fn read(
        &self,
        mailbox: &Mailbox,
        due: DueWatch,
        filter: &EventFilter,
        next: &mut i64,
    ) -> Result<Option<(Vec<Event>, i64, WatchMemoryPermit)>, Status> {
        // Every revision in the mailbox is already in the store, but the batch of events may end at
        // an earlier revision. In that case, the watch is requeued below.
        let latest = self.reader.revision();
        let Some((read, memory)) = self.source.next(filter, due.revision.max(*next)).await? else {
            return Ok(None);
        };
        *next = (*next).max(read.up_to + 1);
        if read.up_to < latest {
            mailbox.put(due.id, read.up_to + 1);
        }
        Ok(Some((read.events, read.up_to, memory)))
    }

    /// Creates the mailbox of a new stream.
    pub fn open(&self) -> Arc<Mailbox> {
        let stream = self.streams.fetch_add(1, Ordering::Relaxed);
        Arc::new(Mailbox::new(stream))
    }

    /// Registers a watch, so that future matching writes wake the stream of `mailbox`. Writes that
    /// are already committed may not be dispatched. Returns `false` if the range is empty.
    pub fn add(&self, filter: &EventFilter, watch: i64, mailbox: &Arc<Mailbox>) -> bool {
        let Some(keys) = keys(filter) else {
            return false;
        };
        let mut watches = self.watches.lock();
        let watches_of_range = watches.entry(keys).or_default();
        watches_of_range.insert((mailbox.stream, watch), Arc::clone(mailbox));
        true
    }

    /// Unregisters a watch.
    pub fn remove(&self, filter: &EventFilter, watch: i64, mailbox: &Mailbox) {
        let keys = keys(filter).expect("registered range should not be empty");
        let mut watches = self.watches.lock();
        if let Some(watches_of_range) = watches.get_mut(&keys) {
            watches_of_range.remove(&(mailbox.stream, watch));
            if watches_of_range.is_empty() {
                watches.remove(&keys);
            }
        }
        mailbox.remove(watch);
    }

    /// Returns the revision up to which all writes have been dispatched.
    pub fn dispatched(&self) -> i64 {
        *self.dispatched.borrow()
    }

    /// Waits until all writes up to `revision` have been dispatched.
    pub async fn wait_dispatched(&self, revision: i64) {
        let mut dispatched = self.dispatched.subscribe();
        // Waiting fails only if the hub has been dropped.
        drop(dispatched.wait_for(|dispatched| *dispatched >= revision).await);
    }

    /// Returns the latest revision.
    pub fn revision(&self) -> i64 {
        self.reader.revision()
    }

    /// Returns the compaction revision.
    pub fn compacted(&self) -> i64 {
        self.reader.compacted()
    }
}
