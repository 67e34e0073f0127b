//! Runs expensive work on a bounded number of blocking threads, separate from the threads that
//! serve clients. Jobs wait in a queue, and a job is removed from the queue if its caller cancels
//! the request.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::status::{rejected, stopped, too_many_requests};
use crate::store::Rejection;

/// The maximum number of concurrent short reads. Such reads spend most of their time waiting for
/// the disk.
const SHORT_READS_MAX: usize = 64;
/// The maximum total size of large requests waiting to be decoded.
const LARGE_BYTES_MAX: usize = 128 << 20;

/// The server's work queues. Each kind of work has its own queue, so that a flood of one kind does
/// not delay the other kinds.
pub struct WorkQueues {
    /// Password hashing and verification.
    pub passwords: Queue,
    /// The queue for commands that scan many keys. These commands run one at a time, because
    /// applying such a command blocks all later commands.
    pub long_commands: Queue,
    long_reads: Queue,
    large_requests: Queue,
    large_bytes: Semaphore,
}

impl Default for WorkQueues {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, |count| count.get());
        let half = (cores / 2).max(1);
        Self {
            passwords: Queue::new(half),
            long_commands: Queue::new(1),
            long_reads: Queue::new(half.max(2)),
            large_requests: Queue::new(half),
            large_bytes: Semaphore::new(LARGE_BYTES_MAX),
        }
    }
}

impl WorkQueues {
    /// Runs a read on the store. Short reads never wait for long reads.
    ///
    /// # Errors
    ///
    /// Returns the read's error as an etcd-compatible status.
    pub async fn read<T: Send + 'static>(
        &self,
        origin: Origin,
        is_long: bool,
        read: impl FnOnce() -> Result<T, Rejection> + Send + 'static,
    ) -> Result<T, Status> {
        if is_long {
            self.long_reads.run(origin, read).await?.map_err(rejected)
        } else {
            offload(read).await
        }
    }

    /// Runs `decode` for a large request of `bytes` bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if too many large requests are queued or the server is shutting down.
    pub async fn decode<T: Send + 'static>(
        &self,
        origin: Origin,
        bytes: usize,
        decode: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let memory = self.large_bytes.try_acquire_many(bytes);
        let _memory = memory.map_err(|_| too_many_requests())?;
        self.large_requests.run(origin, decode).await
    }
}

/// Runs a short read on a blocking thread, so that a slow disk does not stall other requests.
///
/// # Errors
///
/// Returns the read's error as an etcd-compatible status.
pub async fn offload<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Rejection> + Send + 'static,
) -> Result<T, Status> {
    static PERMITS: Semaphore = Semaphore::const_new(SHORT_READS_MAX);
    let permit = PERMITS.acquire().await.expect("semaphore should never be closed");
    on_thread(permit, read).await?.map_err(rejected)
}

/// Runs `work` on a blocking thread. The permit is moved to that thread, because the thread keeps
/// running even if the caller cancels the request.
async fn on_thread<T: Send + 'static>(
    permit: impl Send + 'static,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    done.await.map_err(|_| stopped())
}

/// The client that requested the work. The default value represents the server itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The client's IP address, or `None` for a Unix domain socket.
    pub address: Option<IpAddr>,
    /// The connection's sequence number, starting at 1.
    pub connection: u64,
}

/// A fair queue that serves client IP addresses in round-robin order, and likewise the connections
/// from each address.
pub struct Queue {
    permits: Arc<Semaphore>,
    /// One FIFO lock per connection and one per IP address. A request must acquire the locks of its
    /// connection and its address before it waits for a permit, so at most one request per address
    /// is waiting for a permit at any time.
    locks: Mutex<HashMap<LockKey, Weak<tokio::sync::Mutex<()>>>>,
}

#[derive(PartialEq, Eq, Hash)]
enum LockKey {
    Connection(u64),
    Address(Option<IpAddr>),
}

impl Queue {
    /// Creates a queue with `permits` concurrent permits.
    pub fn new(permits: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(permits)), locks: Mutex::default() }
    }

    /// Waits for a permit and runs `work` on a blocking thread.
    ///
    /// # Errors
    ///
    /// Returns an error if the server is shutting down.
    pub async fn run<T: Send + 'static>(
        &self,
        origin: Origin,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        on_thread(self.acquire(origin).await, work).await
    }

    /// Waits for a permit, which is released on drop.
    pub async fn acquire(&self, origin: Origin) -> OwnedSemaphorePermit {
        let _connection = self.lock(LockKey::Connection(origin.connection)).await;
        let _address = self.lock(LockKey::Address(origin.address)).await;
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        permit.expect("semaphore should never be closed")
    }

    fn lock(&self, key: LockKey) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        let mut locks = self.locks.lock();
        if locks.len() == locks.capacity() {
            locks.retain(|_, lock| lock.strong_count() > 0);
        }
        let weak = locks.entry(key).or_default();
        let lock = weak.upgrade().unwrap_or_default();
        *weak = Arc::downgrade(&lock);
        lock.lock_owned()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    fn origin(address: u8, connection: u64) -> Origin {
        Origin { address: Some([10, 0, 0, address].into()), connection }
    }

    /// Enqueues one request for each origin, in order, and returns how many requests are served
    /// before the last request.
    async fn position_of_last(origins: Vec<Origin>) -> usize {
        let queue = Queue::new(1);
        let order = Mutex::new(Vec::new());
        let last = origins.len() - 1;
        let queue = &queue;
        let order = &order;
        let clients = origins.into_iter().enumerate();
        join_all(clients.map(|(number, origin)| async move {
            let _permit = queue.acquire(origin).await;
            order.lock().push(number);
            tokio::task::yield_now().await;
        }))
        .await;
        let order = order.lock();
        order.iter().position(|number| *number == last).unwrap()
    }

    #[tokio::test]
    async fn busy_connection_does_not_starve_others() {
        let origins = [vec![origin(1, 1); 20], vec![origin(1, 2)]].concat();
        assert!(position_of_last(origins).await <= 3);
    }

    #[tokio::test]
    async fn busy_address_does_not_starve_others() {
        let origins = (1..=20).map(|connection| origin(1, connection));
        assert!(position_of_last(origins.chain([origin(2, 21)]).collect()).await <= 3);
    }

    #[tokio::test]
    async fn canceled_work_is_never_started() {
        let queue = Queue::new(1);
        let (started, has_started) = std::sync::mpsc::channel();
        let permit = queue.acquire(origin(1, 1)).await;
        let canceled = queue.run(origin(1, 2), move || started.send(()));
        assert!(canceled.now_or_never().is_none());
        drop(permit);
        has_started.recv().expect_err("work should have been dropped");
    }
}
