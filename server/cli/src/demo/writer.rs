//! A stream of writes in the background, with a record of their outcomes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::client::{Client, Outcome};
use super::ledger::{Ledger, value_of};
use super::replicas::{COUNT, SEATS};

/// Time after which an attempt is given up, while replicas and leaders are being killed.
pub const SHORT_PATIENCE: Duration = Duration::from_millis(300);
/// The most time that an attempt gets on a slow machine.
const LAST_PATIENCE: Duration = Duration::from_secs(5);
/// The number of writes after which a lane changes to another replica. So a restarted replica gets its share.
const STAY: u64 = 50;
/// Time between a failure and the next attempt at another replica.
const AFTER_FAILURE: Duration = Duration::from_millis(10);

/// The pace of writes.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The number of writes under way at a time.
    pub lanes: usize,
    /// The pause of a lane after each write.
    pub pause: Duration,
    /// Time after which an attempt is given up. A slow machine gets more.
    pub patience: Duration,
}

/// Writes until it is stopped. Every write has a key of its own and is tried once: a failure is recorded, and not
/// repeated.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    lanes: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    clients: Vec<Client>,
    /// One bit for each client: whether it is used for writes.
    used: AtomicU64,
    prefix: String,
    pause: Duration,
    patience: Duration,
    next: AtomicU64,
    stopping: AtomicBool,
    record: Mutex<Record>,
}

#[derive(Debug, Default)]
struct Record {
    ledger: Ledger,
    acknowledged_by: [u64; SEATS],
    latencies: Vec<Duration>,
    waiting: Vec<Waiting>,
}

/// A caller that waits for the first acknowledged write that began at `since` or later.
#[derive(Debug)]
struct Waiting {
    since: Instant,
    sender: oneshot::Sender<Instant>,
}

impl Writer {
    /// Starts to write keys that begin with `prefix`. All initial members get an equal share.
    pub fn start(clients: &[Client], prefix: &str, pace: Pace) -> Self {
        let shared = Arc::new(Shared {
            clients: clients.to_vec(),
            used: AtomicU64::new((1 << clients.len().min(COUNT)) - 1),
            prefix: prefix.into(),
            pause: pace.pause,
            patience: pace.patience,
            next: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
            record: Mutex::default(),
        });
        let lanes = (0..pace.lanes)
            .map(|lane| tokio::spawn(write(Arc::clone(&shared), lane % clients.len().min(COUNT))))
            .collect();
        Self { shared, lanes }
    }

    /// Begins or ends the use of this replica for writes.
    pub fn use_or_not(&self, which: usize, used: bool) {
        let bit = 1 << which;
        match used {
            true => self.shared.used.fetch_or(bit, Ordering::Relaxed),
            false => self.shared.used.fetch_and(!bit, Ordering::Relaxed),
        };
    }

    /// Returns a receiver of the time at which the first write that began at `since` or later was acknowledged.
    /// `since` must not be much older than this call: writes acknowledged before the call don't count.
    pub fn acknowledged_since(&self, since: Instant) -> oneshot::Receiver<Instant> {
        let (sender, receiver) = oneshot::channel();
        self.shared.record().waiting.push(Waiting { since, sender });
        receiver
    }

    /// Returns how many writes each replica has acknowledged.
    pub fn acknowledged_by(&self) -> [u64; SEATS] {
        self.shared.record().acknowledged_by
    }

    /// Returns the median latency of acknowledged writes.
    pub fn median_latency(&self) -> Duration {
        let mut latencies = self.shared.record().latencies.clone();
        latencies.sort_unstable();
        latencies
            .get(latencies.len() / 2)
            .copied()
            .unwrap_or_default()
    }

    /// Waits for the writes under way, and returns the record of all writes.
    pub async fn stop(self) -> Ledger {
        self.shared.stopping.store(true, Ordering::Relaxed);
        for lane in self.lanes {
            lane.await.expect("a lane doesn't panic");
        }
        std::mem::take(&mut self.shared.record().ledger)
    }
}

impl Shared {
    /// Returns the next replica that is used for writes, or `at` if there is no other.
    fn after(&self, at: usize) -> usize {
        let (count, used) = (self.clients.len(), self.used.load(Ordering::Relaxed));
        let others = (1..count).map(|step| (at + step) % count);
        let mut used = others.filter(|which| used & (1 << which) != 0);
        used.next().unwrap_or(at)
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, key: String, at: usize, begun: Instant, outcome: Outcome) {
        let mut record = self.record();
        record.ledger.note(key, outcome);
        if !matches!(outcome, Outcome::Acknowledged { .. }) {
            return;
        }
        let now = Instant::now();
        record.acknowledged_by[at] += 1;
        record.latencies.push(now - begun);
        for index in (0..record.waiting.len()).rev() {
            if record.waiting[index].since <= begun {
                // This fails if the caller no longer waits.
                let _ = record.waiting.swap_remove(index).sender.send(now);
            }
        }
    }
}

/// Runs one lane: one write after the other, and at another replica after each failure.
async fn write(shared: Arc<Shared>, mut at: usize) {
    let (mut patience, mut stayed) = (shared.patience, 0_u64);
    while !shared.stopping.load(Ordering::Relaxed) {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        let key = format!("{}{number:08}", shared.prefix);
        let begun = Instant::now();
        let outcome = shared.clients[at]
            .put(&key, &value_of(&key), patience)
            .await;
        shared.note(key, at, begun, outcome);
        if let Outcome::Acknowledged { .. } = outcome {
            patience = shared.patience;
            stayed += 1;
            if stayed.is_multiple_of(STAY) {
                at = shared.after(at);
            }
            if !shared.pause.is_zero() {
                tokio::time::sleep(shared.pause).await;
            }
            continue;
        }
        if let Outcome::Unknown { timed_out: true } = outcome {
            patience = (patience * 2).min(LAST_PATIENCE.max(shared.patience));
        }
        at = shared.after(at);
        tokio::time::sleep(AFTER_FAILURE).await;
    }
}
