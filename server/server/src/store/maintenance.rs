//! The store's work in the background: it writes records to the file, and removes compacted ones.

use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::Shared;
use super::error::StoreError;
use super::point::Point;
use super::shrink::{Answer, Shrinking};
use super::space::SPACE_BYTES_MIN;

/// New records are written to the file after this time, or earlier if they have this many bytes.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
const FLUSH_BYTES: usize = 16 << 20;
/// The applier waits if more bytes than this are not written yet: memory has a bound (rule 12).
const RECENT_BYTES_MAX: usize = 128 << 20;
/// A round begins when the disk has space for this many times the new records, and [`SPACE_BYTES_MIN`] more. redb copies
/// pages to change them.
const SPACE_FACTOR: u64 = 4;
/// With each commit, redb writes which pages are free: some bits for each page, which this part of the file has room for.
const PAGES_PART: u64 = 4096;
/// Time between two checks for free space while a write waits for it.
const SPACE_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two checks while there is nothing to write.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The keys and versions visited in one step of cleaning, while readers wait. Each version may be on a page of its
/// own. redb copies that page to change it, and some of the pages above it.
const CLEAN_COUNT: usize = 1024;
const CLEAN_BYTES: u64 = CLEAN_COUNT as u64 * 2 * 4096;

/// The store's thread, if it has one.
pub struct Maintenance {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// What others want of the store's thread.
#[derive(Default)]
pub struct Signal {
    orders: Mutex<Orders>,
    changed: Condvar,
}

#[derive(Default)]
struct Orders {
    /// Something was committed since the last round.
    dirty: bool,
    /// The next round must not wait.
    urgent: bool,
    /// Those who wait for a smaller file.
    shrink: Vec<Answer>,
    stop: bool,
    rounds: u64,
    /// There are no more rounds.
    ended: bool,
}

impl Signal {
    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until there is something to do. With `is_more` it returns at once. Returns `false` when the thread must
    /// stop, and `None` if there is nothing to do for a while.
    fn wait(&self, is_more: bool) -> Option<bool> {
        let mut orders = self.orders();
        if !is_more {
            let idle = |orders: &mut Orders| !orders.dirty && !orders.stop;
            let waited = self.changed.wait_timeout_while(orders, IDLE_INTERVAL, idle);
            let (woken, waited) = waited.unwrap_or_else(PoisonError::into_inner);
            if waited.timed_out() {
                return None;
            }
            orders = woken;
        }
        if !is_more && !orders.urgent && !orders.stop {
            let idle = |orders: &mut Orders| !orders.urgent && !orders.stop;
            let waited = self
                .changed
                .wait_timeout_while(orders, FLUSH_INTERVAL, idle);
            orders = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        orders.dirty = false;
        orders.urgent = false;
        Some(!orders.stop)
    }

    /// Asks for a smaller file at once. Drops `answer` if the thread has ended.
    pub fn shrink(&self, answer: Answer) {
        let mut orders = self.orders();
        if !orders.ended {
            orders.shrink.push(answer);
            (orders.dirty, orders.urgent) = (true, true);
            self.changed.notify_all();
        }
    }

    /// Returns those who have asked for a smaller file since the last call.
    pub fn asked_to_shrink(&self) -> Vec<Answer> {
        mem::take(&mut self.orders().shrink)
    }

    fn round_done(&self) {
        self.orders().rounds += 1;
        self.changed.notify_all();
    }

    fn end(&self) {
        let mut orders = self.orders();
        orders.ended = true;
        orders.shrink.clear();
        self.changed.notify_all();
    }
}

impl Maintenance {
    /// Creates it without a thread: the owner calls [`run`].
    pub fn by_hand(shared: &Arc<Shared>) -> Self {
        shared.signal.end();
        Self {
            shared: Arc::clone(shared),
            thread: None,
        }
    }

    /// Starts the thread. It also makes the file smaller, for all who ask for that.
    pub fn start(shared: &Arc<Shared>) -> Self {
        let thread = std::thread::Builder::new().name("store".into()).spawn({
            let shared = Arc::clone(shared);
            move || work(&shared, &shared.signal, Shrinking::new(&shared))
        });
        Self {
            shared: Arc::clone(shared),
            thread: Some(thread.expect("the operating system has a thread left for the store")),
        }
    }

    /// Tells the thread that there is something to write. Waits for the thread if it is far behind.
    pub fn committed(&self, recent_bytes: usize, urgent: bool) {
        let signal = &self.shared.signal;
        let mut orders = signal.orders();
        orders.urgent |= urgent || recent_bytes >= FLUSH_BYTES;
        if !orders.dirty || orders.urgent {
            orders.dirty = true;
            signal.changed.notify_all();
        }
        if recent_bytes >= RECENT_BYTES_MAX {
            let round = orders.rounds;
            let waiting = |orders: &mut Orders| orders.rounds == round && !orders.ended;
            drop(signal.changed.wait_while(orders, waiting));
        }
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        let signal = &self.shared.signal;
        signal.orders().stop = true;
        signal.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // If the thread has panicked, there is nothing left to stop.
            drop(thread.join());
        }
    }
}

fn work(shared: &Shared, signal: &Signal, mut shrinking: Shrinking) {
    let (mut goes_on, mut is_more) = (true, false);
    while goes_on {
        if !is_more {
            shared.disk.space().tend_reserve();
        }
        match signal.wait(is_more) {
            Some(more) => goes_on = more,
            None if shrinking.is_due(shared) => {}
            None => continue,
        }
        if !has_space(shared, signal) {
            break;
        }
        let done = match shrinking.is_under_way() {
            true => flush(shared).map(|()| false),
            false => round(shared),
        };
        match done {
            Ok(more) => is_more = more || shrinking.step(shared),
            // The store's health has recorded the error, and ends the replica.
            Err(_) => goes_on = false,
        }
        signal.round_done();
        shared.rounds.send_replace(false);
    }
    signal.end();
    shared.rounds.send_replace(true);
}

/// Waits until the disk has space. A full disk doesn't end the store: new records wait in memory and in the log. The
/// space is checked before each write, because redb can't continue after a failed one. Returns `false` if the store
/// must stop before there is space.
fn has_space(shared: &Shared, signal: &Signal) -> bool {
    loop {
        let records = shared.read().recent_bytes as u64 * SPACE_FACTOR;
        let needed = records + shared.disk.file_bytes() / PAGES_PART + SPACE_BYTES_MIN;
        if shared.disk.space().has_for_write(needed) {
            return true;
        }
        let orders = signal.orders();
        let waited = signal
            .changed
            .wait_timeout_while(orders, SPACE_INTERVAL, |orders| !orders.stop);
        if waited.unwrap_or_else(PoisonError::into_inner).0.stop {
            return false;
        }
    }
}

/// Writes all committed records to the file, then removes all compacted ones.
pub fn run(shared: &Shared) -> Result<(), StoreError> {
    while round(shared)? {}
    Ok(())
}

/// Writes all committed records to the file, then removes some of the compacted ones. New writes continue meanwhile,
/// and must not pile up. Returns whether there is more to remove.
pub fn round(shared: &Shared) -> Result<bool, StoreError> {
    flush(shared)?;
    if shared.read().is_clean() {
        return Ok(false);
    }
    if !shared.disk.space().has(CLEAN_BYTES) {
        std::thread::sleep(SPACE_INTERVAL);
        return Ok(true);
    }
    clean(shared)
}

pub fn flush(shared: &Shared) -> Result<(), StoreError> {
    if let Some(point) = write_committed(shared)? {
        shared.write().flushed(point);
    }
    Ok(())
}

/// Writes all committed records to the file. Returns the position that the file has then, or `None` if it had it before.
pub fn write_committed(shared: &Shared) -> Result<Option<Point>, StoreError> {
    // The write begins before the records are chosen: a restore in between would replace everything.
    let write = shared.disk.write()?;
    let (records, point) = {
        let state = shared.read();
        if state.durable == state.committed {
            return Ok(None);
        }
        // All committed records are written at once: the file must have exactly the entries up to its position.
        let point = state.committed.clone();
        let committed = state
            .recent
            .iter()
            .take_while(|(written, _)| written.main <= point.revision);
        (committed.cloned().collect::<Vec<_>>(), point)
    };
    write.insert(&records)?;
    write.commit(&point)?;
    Ok(Some(point))
}

/// Removes obsolete versions, and returns whether there is more to remove. Only versions that a durable compaction
/// made obsolete are removed. That compaction is in the file, so the next start after a crash removes the rest. The
/// obsolete versions of a key are removed together: a tombstone is never removed before the versions that it hides.
fn clean(shared: &Shared) -> Result<bool, StoreError> {
    let write = shared.disk.write()?;
    let mut dropped = Vec::new();
    let cleaned = shared.write().clean_some(CLEAN_COUNT, &mut dropped);
    if !dropped.is_empty() {
        write.remove(&dropped)?;
        write.finish()?;
    }
    let mut state = shared.write();
    state.cleaned(cleaned);
    // A later compaction may have become durable meanwhile.
    Ok(!state.is_clean())
}
