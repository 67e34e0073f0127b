//! A background write workload that records the outcome of each write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use littleraft_launcher::client::{Client, Outcome};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::ledger::{Ledger, value_of};
use super::replicas::COUNT;

/// A short write timeout for use while replicas are being killed.
pub const SHORT_TIMEOUT: Duration = Duration::from_millis(300);
/// The maximum write timeout. On a slow host, the timeout grows up to this value.
const TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// The number of writes after which a writer task switches to another replica. Switching ensures
/// that a restarted replica receives traffic again.
const WRITES_PER_REPLICA: u64 = 50;
/// The delay between consecutive writes of one writer task, which leaves CPU time for the replicas.
const PAUSE: Duration = Duration::from_millis(5);
/// The backoff after a failed write, before trying another replica.
const BACKOFF: Duration = Duration::from_millis(10);

/// Writes continuously until stopped. Each write uses a unique key and is attempted once; failures
/// are recorded, not retried.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    lanes: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    clients: Vec<Client>,
    /// A bit mask of the clients that are enabled for writes.
    enabled: AtomicU64,
    prefix: String,
    /// The initial write timeout, which doubles after each write that times out.
    timeout: Duration,
    next: AtomicU64,
    stopping: AtomicBool,
    record: Mutex<Record>,
}

#[derive(Debug, Default)]
struct Record {
    ledger: Ledger,
    waiting: Vec<WriteWaiter>,
}

/// A caller waiting for the first acknowledged write that started at or after `since`.
#[derive(Debug)]
struct WriteWaiter {
    since: Instant,
    sender: oneshot::Sender<Instant>,
}

impl Writer {
    /// Starts `lanes` tasks that write keys under `prefix`, spread across the initial members.
    pub fn start(clients: &[Client], prefix: &str, lanes: usize, timeout: Duration) -> Self {
        let shared = Arc::new(Shared {
            clients: clients.to_vec(),
            enabled: AtomicU64::new((1 << COUNT) - 1),
            prefix: prefix.into(),
            timeout,
            next: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
            record: Mutex::default(),
        });
        let lanes =
            (0..lanes).map(|lane| tokio::spawn(write(Arc::clone(&shared), lane % COUNT))).collect();
        Self { shared, lanes }
    }

    /// Enables or disables writes through a replica.
    pub fn set_enabled(&self, replica: usize, is_enabled: bool) {
        let bit = 1 << replica;
        if is_enabled {
            self.shared.enabled.fetch_or(bit, Ordering::Relaxed)
        } else {
            self.shared.enabled.fetch_and(!bit, Ordering::Relaxed)
        };
    }

    /// Returns a channel that receives the acknowledgment time of the first write started at or
    /// after `since`. Writes that were acknowledged before this call are ignored, so `since` should
    /// be recent.
    pub fn acknowledged_since(&self, since: Instant) -> oneshot::Receiver<Instant> {
        let (sender, receiver) = oneshot::channel();
        self.shared.record.lock().waiting.push(WriteWaiter { since, sender });
        receiver
    }

    /// Returns the number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.shared.record.lock().ledger.acknowledged()
    }

    /// Stops the workload, waits for in-flight writes and returns the ledger.
    pub async fn stop(self) -> Ledger {
        self.shared.stopping.store(true, Ordering::Relaxed);
        for lane in self.lanes {
            lane.await.expect("writer task should not panic");
        }
        std::mem::take(&mut self.shared.record.lock().ledger)
    }
}

impl Shared {
    /// Returns the next replica after `at` that is enabled for writes, or `at` if no other replica
    /// is enabled.
    fn next_enabled(&self, at: usize) -> usize {
        let count = self.clients.len();
        let enabled = self.enabled.load(Ordering::Relaxed);
        let mut others = (1..count).map(|step| (at + step) % count);
        others.find(|replica| enabled & (1 << replica) != 0).unwrap_or(at)
    }

    fn record(&self, key: String, started_at: Instant, outcome: Outcome) {
        let mut record = self.record.lock();
        record.ledger.record(key, outcome);
        if !matches!(outcome, Outcome::Acknowledged { .. }) {
            return;
        }
        let now = Instant::now();
        for index in (0..record.waiting.len()).rev() {
            if record.waiting[index].since <= started_at {
                // The caller may have dropped the receiver.
                let _ = record.waiting.swap_remove(index).sender.send(now);
            }
        }
    }
}

/// Runs one writer task, which sends writes sequentially and switches to another replica after each
/// failure.
async fn write(shared: Arc<Shared>, mut at: usize) {
    let mut timeout = shared.timeout;
    let mut writes = 0_u64;
    while !shared.stopping.load(Ordering::Relaxed) {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        let key = format!("{}{number:08}", shared.prefix);
        let started_at = Instant::now();
        let outcome = shared.clients[at].put(&key, &value_of(&key), timeout).await;
        shared.record(key, started_at, outcome);
        if let Outcome::Acknowledged { .. } = outcome {
            timeout = shared.timeout;
            writes += 1;
            if writes.is_multiple_of(WRITES_PER_REPLICA) {
                at = shared.next_enabled(at);
            }
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        if let Outcome::Unknown { timed_out: true } = outcome {
            timeout = (timeout * 2).min(TIMEOUT_MAX.max(shared.timeout));
        }
        at = shared.next_enabled(at);
        tokio::time::sleep(BACKOFF).await;
    }
}
