//! The watches of all streams, by their keys. The hub looks at each write once, and wakes only the streams that want it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use interavl::IntervalTree;
use little_raft_api::mvccpb::Event;
use tokio::sync::watch;
use tonic::Status;

use super::mailbox::Mailbox;
use super::source::{Source, WatchMemoryPermit};
use crate::command::Caller;
use crate::store::{Edge, Events, Reader, Refusal, Wanted, one_key, span};

/// Knows who watches what.
pub struct Hub {
    reader: Reader,
    /// Where streams read their events.
    pub source: Source,
    watches: Mutex<IntervalTree<Edge, Watches>>,
    /// All writes up to this revision were put into the mailboxes of the streams that want them. It changes while `watches` is
    /// locked.
    seen: watch::Sender<i64>,
    streams: AtomicU64,
    /// The time after which an idle watch hears that nothing has happened, if it asks for that.
    pub progress_interval: Duration,
}

/// The watches of one range, by the numbers of their stream and their own.
type Watches = BTreeMap<(u64, i64), Arc<Mailbox>>;

/// Returns the edges of the wanted keys, or `None` if there are none.
fn keys(wanted: &Wanted) -> Option<Range<Edge>> {
    let keys = span(&wanted.key, &wanted.range_end);
    (keys.start < keys.end).then_some(keys)
}

impl Hub {
    /// Creates a hub for the watches of this store. An idle watch hears of its progress after `progress_interval`, if it asks
    /// for that.
    pub fn new(reader: Reader, progress_interval: Duration) -> Self {
        Self {
            progress_interval,
            seen: watch::Sender::new(reader.revision()),
            source: Source::new(reader.clone()),
            reader,
            watches: Mutex::default(),
            streams: AtomicU64::new(0),
        }
    }

    fn watches(&self) -> MutexGuard<'_, IntervalTree<Edge, Watches>> {
        self.watches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes streams as long as the store is open.
    pub async fn run(&self) {
        let mut revisions = self.reader.revisions();
        loop {
            let newest = *revisions.borrow_and_update();
            // The store reports its failure itself.
            if self.look_up_to(newest).await.is_err() || revisions.changed().await.is_err() {
                return;
            }
        }
    }

    async fn look_up_to(&self, newest: i64) -> Result<(), Status> {
        let all = Wanted::all();
        while self.seen() < newest && !self.skip(newest) {
            match self.source.read(&all, self.seen() + 1, true).await? {
                Some(Events { events, upto, .. }) => self.wake(&events, upto),
                None => self.wake_all(newest),
            }
        }
        Ok(())
    }

    /// Reads nothing if nobody watches.
    fn skip(&self, newest: i64) -> bool {
        let watches = self.watches();
        let is_idle = watches.max_interval_end().is_none();
        if is_idle {
            self.seen.send_replace(newest);
        }
        is_idle
    }

    fn wake(&self, events: &[Event], upto: i64) {
        let watches = self.watches();
        for kv in events.iter().filter_map(|event| event.kv.as_ref()) {
            for (_, watches) in watches.iter_overlaps(&one_key(&kv.key)) {
                for ((_, watch), mailbox) in watches {
                    mailbox.put(*watch, kv.mod_revision);
                }
            }
        }
        self.seen.send_replace(upto);
    }

    /// Some writes are compacted, so any watch may have missed one. Each finds out by itself.
    fn wake_all(&self, upto: i64) {
        let watches = self.watches();
        let first = self.seen() + 1;
        for ((_, watch), mailbox) in watches.iter().flat_map(|(_, watches)| watches) {
            mailbox.put(*watch, first);
        }
        self.seen.send_replace(upto);
    }

    /// Checks the right to watch a range.
    ///
    /// # Errors
    /// If the caller may not read all of it.
    pub fn permit(&self, caller: &Caller, wanted: &Wanted) -> Result<(), Refusal> {
        let auth = self.reader.auth();
        auth.rights(caller)?.read(&wanted.key, &wanted.range_end)
    }

    /// Reads the next events of a watch: from `next` on, but none before `due`. Moves `next` behind them, and notes in the mailbox
    /// if there are more. Returns `None` if they are compacted.
    ///
    /// # Errors
    /// If they can't be read.
    pub async fn read(
        &self,
        mailbox: &Mailbox,
        (watch, due): (i64, i64),
        wanted: &Wanted,
        next: &mut i64,
    ) -> Result<Option<(Vec<Event>, i64, WatchMemoryPermit)>, Status> {
        // The hub puts only revisions into the mailbox that the store has. A page may end before them.
        let newest = self.reader.revision();
        let Some((read, memory)) = self.source.next(wanted, due.max(*next)).await? else {
            return Ok(None);
        };
        *next = (*next).max(read.upto + 1);
        if read.upto < newest {
            mailbox.put(watch, read.upto + 1);
        }
        Ok(Some((read.events, read.upto, memory)))
    }

    /// Returns the mailbox of a new stream.
    pub fn open(&self) -> Arc<Mailbox> {
        let stream = self.streams.fetch_add(1, Ordering::Relaxed);
        Arc::new(Mailbox::new(stream))
    }

    /// From now on, wakes the stream of `mailbox` when something is written that this watch wants. It may have missed what is
    /// committed already. Returns `false` if its range is empty.
    pub fn add(&self, wanted: &Wanted, watch: i64, mailbox: &Arc<Mailbox>) -> bool {
        let Some(keys) = keys(wanted) else {
            return false;
        };
        let mut watches = self.watches();
        let same = watches.entry(keys).or_default();
        same.insert((mailbox.stream, watch), Arc::clone(mailbox));
        true
    }

    /// Ends a watch.
    pub fn remove(&self, wanted: &Wanted, watch: i64, mailbox: &Mailbox) {
        let keys = keys(wanted).expect("an empty range was not added");
        let mut watches = self.watches();
        if let Some(same) = watches.get_mut(&keys) {
            same.remove(&(mailbox.stream, watch));
            if same.is_empty() {
                watches.remove(&keys);
            }
        }
        mailbox.remove(watch);
    }

    /// Returns the revision up to which all writes were put into the mailboxes.
    pub fn seen(&self) -> i64 {
        *self.seen.borrow()
    }

    /// Waits until everything up to this revision was put into the mailboxes.
    pub async fn reach(&self, revision: i64) {
        let mut seen = self.seen.subscribe();
        // This fails only when the hub is gone.
        drop(seen.wait_for(|seen| *seen >= revision).await);
    }

    /// Returns the newest and the compacted revision.
    pub fn revisions(&self) -> (i64, i64) {
        (self.reader.revision(), self.reader.compacted())
    }
}
