//! Background maintenance: flushes records to the file and removes compacted ones.

use std::mem;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::Shared;
use super::checkpoint::Checkpoint;
use super::defragment::{DefragmentReply, Defragmenter};
use super::error::StoreError;
use super::space::{SPACE_BYTES_MIN, SPACE_FACTOR};

/// New records are flushed after this interval, or sooner once they reach `FLUSH_BYTES`.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
const FLUSH_BYTES: usize = 16 << 20;
/// The limit on unflushed bytes. When the limit is exceeded, the applier blocks so that memory use
/// stays bounded.
const RECENT_BYTES_MAX: usize = 128 << 20;
/// The ratio of the file size to the maximum size of redb's free page bitmap, which is written with
/// each commit.
const FILE_SIZE_DIVISOR: u64 = 4096;
/// The polling interval while a write is waiting for disk space.
const SPACE_INTERVAL: Duration = Duration::from_millis(100);
/// The polling interval while there is nothing to write.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of keys and versions visited per cleanup step. Readers are blocked during a step. A
/// step can be expensive, because each version may be on a separate page, and redb copies that page
/// and some of its ancestors when the version is removed.
const CLEAN_COUNT: usize = 1024;
const CLEAN_BYTES: u64 = CLEAN_COUNT as u64 * 2 * 4096;

/// A handle to the maintenance thread, if there is one.
pub struct Maintenance {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// Requests to the maintenance thread.
#[derive(Default)]
pub struct Signal {
    pending: Mutex<PendingWork>,
    changed: Condvar,
}

#[derive(Default)]
struct PendingWork {
    /// Whether anything was committed since the last round.
    dirty: bool,
    /// Whether the next round must start immediately.
    urgent: bool,
    /// Pending defragmentation requests.
    defragment: Vec<DefragmentReply>,
    stop: bool,
    rounds: u64,
    /// Whether the thread has exited.
    has_exited: bool,
}

/// The reason why the maintenance thread woke up.
enum Wakeup {
    Work,
    IdleTimeout,
    /// The thread must exit after a final round.
    Stop,
}

impl Signal {
    /// Waits for work, or returns immediately if `has_more` is set.
    fn wait(&self, has_more: bool) -> Wakeup {
        let mut pending = self.pending.lock();
        if !has_more {
            let idle = |pending: &mut PendingWork| !pending.dirty && !pending.stop;
            self.changed.wait_while_for(&mut pending, idle, IDLE_INTERVAL);
            if idle(&mut pending) {
                return Wakeup::IdleTimeout;
            }
        }
        if !has_more && !pending.urgent && !pending.stop {
            let idle = |pending: &mut PendingWork| !pending.urgent && !pending.stop;
            self.changed.wait_while_for(&mut pending, idle, FLUSH_INTERVAL);
        }
        pending.dirty = false;
        pending.urgent = false;
        if pending.stop { Wakeup::Stop } else { Wakeup::Work }
    }

    /// Requests an immediate defragmentation. Drops `reply` if the thread has exited.
    pub fn defragment(&self, reply: DefragmentReply) {
        let mut pending = self.pending.lock();
        if !pending.has_exited {
            pending.defragment.push(reply);
            pending.dirty = true;
            pending.urgent = true;
            self.changed.notify_all();
        }
    }

    /// Takes the pending defragmentation requests.
    pub fn take_defragment_requests(&self) -> Vec<DefragmentReply> {
        mem::take(&mut self.pending.lock().defragment)
    }

    fn finish_round(&self) {
        self.pending.lock().rounds += 1;
        self.changed.notify_all();
    }

    fn mark_exited(&self) {
        let mut pending = self.pending.lock();
        pending.has_exited = true;
        pending.defragment.clear();
        self.changed.notify_all();
    }
}

impl Maintenance {
    /// Creates a handle without a thread. The owner must call [`run`] itself.
    pub fn without_thread(shared: &Arc<Shared>) -> Self {
        shared.signal.mark_exited();
        Self { shared: Arc::clone(shared), thread: None }
    }

    /// Starts the maintenance thread, which also handles defragmentation.
    pub fn start(shared: &Arc<Shared>) -> Self {
        let thread = std::thread::Builder::new().name("store".into()).spawn({
            let shared = Arc::clone(shared);
            move || work(&shared, &shared.signal, Defragmenter::new(&shared))
        });
        Self {
            shared: Arc::clone(shared),
            thread: Some(thread.expect("failed to spawn the store thread")),
        }
    }

    /// Notifies the thread of a commit. Blocks if too much data is unflushed.
    pub fn notify_commit(&self, recent_bytes: usize, urgent: bool) {
        let signal = &self.shared.signal;
        let mut pending = signal.pending.lock();
        pending.urgent |= urgent || recent_bytes >= FLUSH_BYTES;
        if !pending.dirty || pending.urgent {
            pending.dirty = true;
            signal.changed.notify_all();
        }
        if recent_bytes >= RECENT_BYTES_MAX {
            let round = pending.rounds;
            let waiting =
                |pending: &mut PendingWork| pending.rounds == round && !pending.has_exited;
            signal.changed.wait_while(&mut pending, waiting);
        }
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        let signal = &self.shared.signal;
        signal.pending.lock().stop = true;
        signal.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // If the thread has panicked, there is nothing left to stop.
            drop(thread.join());
        }
    }
}

fn work(shared: &Shared, signal: &Signal, mut defragmenter: Defragmenter) {
    let mut is_running = true;
    let mut has_more = false;
    while is_running {
        if !has_more {
            shared.disk.space().maintain_reserve();
        }
        match signal.wait(has_more) {
            Wakeup::Work => {}
            Wakeup::IdleTimeout if defragmenter.is_due(shared) => {}
            Wakeup::IdleTimeout => continue,
            Wakeup::Stop => is_running = false,
        }
        if !wait_for_space(shared, signal) {
            break;
        }
        let done = if defragmenter.is_in_progress() {
            flush(shared).map(|()| false)
        } else {
            run_round(shared)
        };
        match done {
            Ok(more) => has_more = more || defragmenter.step(shared),
            // The error has been recorded in `Health`, which stops the replica.
            Err(_) => is_running = false,
        }
        signal.finish_round();
        shared.maintenance_exited.send_replace(false);
    }
    signal.mark_exited();
    shared.maintenance_exited.send_replace(true);
}

/// Waits until the disk has enough space. Returns `false` if the store is stopped while waiting.
///
/// A full disk is not fatal, because new records remain in memory and in the log. Space is checked
/// before each write, because redb cannot continue after a failed write.
fn wait_for_space(shared: &Shared, signal: &Signal) -> bool {
    loop {
        let records = shared.read().recent_bytes as u64 * SPACE_FACTOR;
        let needed = records + shared.disk.file_bytes() / FILE_SIZE_DIVISOR + SPACE_BYTES_MIN;
        if shared.disk.space().make_room_for_write(needed) {
            return true;
        }
        let mut pending = signal.pending.lock();
        signal.changed.wait_while_for(&mut pending, |pending| !pending.stop, SPACE_INTERVAL);
        if pending.stop {
            return false;
        }
    }
}

/// Writes all committed records to the file, then removes all compacted ones.
pub fn run(shared: &Shared) -> Result<(), StoreError> {
    while run_round(shared)? {}
    Ok(())
}

/// Flushes all committed records, then removes one batch of compacted records. Only one batch is
/// removed per round, so that new writes do not accumulate in memory. Returns whether compacted
/// records remain.
pub fn run_round(shared: &Shared) -> Result<bool, StoreError> {
    flush(shared)?;
    if shared.read().is_clean() {
        return Ok(false);
    }
    if !shared.disk.space().make_room(CLEAN_BYTES) {
        std::thread::sleep(SPACE_INTERVAL);
        return Ok(true);
    }
    clean(shared)
}

pub fn flush(shared: &Shared) -> Result<(), StoreError> {
    if let Some(checkpoint) = write_committed(shared)? {
        shared.write().mark_flushed(checkpoint);
    }
    Ok(())
}

/// Writes all committed records to the file. Returns the new checkpoint, or `None` if the file was
/// already up to date.
pub fn write_committed(shared: &Shared) -> Result<Option<Checkpoint>, StoreError> {
    // Begin the write transaction before collecting the records, so that a restore cannot replace
    // the records between these two steps.
    let write = shared.disk.write()?;
    let (records, checkpoint) = {
        let state = shared.read();
        if state.durable == state.committed {
            return Ok(None);
        }
        // Write all committed records atomically, because the file must contain exactly the entries
        // up to its checkpoint.
        let checkpoint = state.committed.clone();
        let committed =
            state.recent.iter().take_while(|(written, _)| written.main <= checkpoint.revision);
        (committed.cloned().collect::<Vec<_>>(), checkpoint)
    };
    write.insert(&records)?;
    write.commit(&checkpoint)?;
    Ok(Some(checkpoint))
}

/// Removes a batch of obsolete versions and returns whether more remain.
///
/// A version becomes obsolete through a compaction, and is removed only once that compaction is
/// durable, so that cleanup can resume after a crash. All obsolete versions of a key are removed
/// together, so that a tombstone is never removed while the older versions that it hides still
/// exist.
fn clean(shared: &Shared) -> Result<bool, StoreError> {
    let write = shared.disk.write()?;
    let mut dropped = Vec::new();
    let cleaned = shared.write().clean_batch(CLEAN_COUNT, &mut dropped);
    if !dropped.is_empty() {
        write.remove(&dropped)?;
        write.finish()?;
    }
    let mut state = shared.write();
    state.cleaned = cleaned;
    // A later compaction may have become durable in the meantime.
    Ok(!state.is_clean())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defragmentation_request_starts_immediately() {
        let signal = Signal::default();
        std::thread::scope(|scope| {
            let mut pending = signal.pending.lock();
            scope.spawn(|| signal.defragment(tokio::sync::oneshot::channel().0));
            while pending.defragment.is_empty() {
                let waited = signal.changed.wait_for(&mut pending, Duration::from_secs(60));
                assert!(!waited.timed_out(), "the request should wake the thread");
            }
            // These flags end the two waits in `Signal::wait`.
            assert!(pending.dirty && pending.urgent);
        });
    }
}
