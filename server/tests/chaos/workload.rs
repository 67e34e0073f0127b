//! Clients that read and write continuously and record the responses.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fastrand::Rng;
use littleraft_history::{Call, Content, Operation};
use littleraft_launcher::client::Client;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::journal::Journal;
use crate::store::{Store, StoreResponse, Value};

const CLIENTS: u64 = 8;
/// The number of registers in use at a time. The clients regularly switch to new registers, so that
/// the history of each register stays short enough to inspect manually.
const REGISTERS: u64 = 4;
const REGISTERS_TIME: Duration = Duration::from_secs(10);
/// The range of request timeouts.
const TIMEOUT_MS: RangeInclusive<u64> = 300..=3_000;
const PAUSE_MS: RangeInclusive<u64> = 2..=20;
/// The fraction of requests after which a client switches servers, in thousandths.
const SWITCH_PERMILLE: u64 = 100;

/// The results recorded by all clients.
#[derive(Default)]
pub struct Observations {
    pub history: Vec<Operation>,
    /// The keys that were written once and acknowledged.
    pub unique_writes: Vec<(String, Value)>,
    pub counts: Counts,
}

/// The number of requests with each outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub succeeded: u64,
    pub unknown: u64,
    pub rejected: u64,
}

pub struct Workload {
    observations: Arc<Mutex<Observations>>,
    stopping: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

impl Workload {
    pub fn start(servers: &[Client], journal: &Arc<Journal>, rng: &mut Rng) -> Self {
        let observations = Arc::new(Mutex::new(Observations::default()));
        let stopping = Arc::new(AtomicBool::new(false));
        let client = |number| {
            let caller = Caller {
                number,
                written: 0,
                servers: servers.to_vec(),
                current: rng.usize(..servers.len()),
                last: Content(None),
                journal: Arc::clone(journal),
                rng: rng.fork(),
                observations: Arc::clone(&observations),
            };
            tokio::spawn(caller.call_until(Arc::clone(&stopping)))
        };
        let clients = (1..=CLIENTS).map(client).collect();
        Self { observations, stopping, clients }
    }

    /// Stops the clients and waits for pending requests.
    pub async fn stop(self) -> Observations {
        self.stopping.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.expect("client should not panic");
        }
        let mut observations = self.observations.lock();
        std::mem::take(&mut *observations)
    }
}

/// Returns one of the registers that are in use at this time.
fn register(elapsed: Duration, rng: &mut Rng) -> String {
    let generation = elapsed.as_secs() / REGISTERS_TIME.as_secs();
    format!("register/{generation:03}/{}", rng.u64(..REGISTERS))
}

struct Caller {
    number: u64,
    written: u64,
    servers: Vec<Client>,
    current: usize,
    /// The last value that this client observed. It is used as the expected value in
    /// compare-and-swap requests, so that they have a chance to succeed.
    last: Content,
    journal: Arc<Journal>,
    rng: Rng,
    observations: Arc<Mutex<Observations>>,
}

impl Caller {
    async fn call_until(mut self, stopping: Arc<AtomicBool>) {
        while !stopping.load(Ordering::Relaxed) {
            if self.rng.u64(..1000) < SWITCH_PERMILLE {
                self.switch_server();
            }
            match self.rng.u64(..10) {
                0 => self.write_unique().await,
                _ => self.operate().await,
            }
            let pause = self.rng.u64(PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    fn switch_server(&mut self) {
        self.current = self.rng.usize(..self.servers.len());
    }

    fn store(&mut self) -> Store {
        let timeout = self.rng.u64(TIMEOUT_MS);
        let client = self.servers[self.current].clone();
        Store::new(client, Duration::from_millis(timeout))
    }

    /// Returns a value that is unique within the run.
    fn new_value(&mut self) -> u64 {
        self.written += 1;
        self.number * 10_000_000 + self.written
    }

    /// Writes a key that no other client writes.
    async fn write_unique(&mut self) {
        let value = Value(self.new_value());
        let key = format!("kept/{}", value.0);
        let put = Call::Put { value: value.0 };
        let response = self.store().call(&key, put, false).await;
        self.count(response);
        if let StoreResponse::Applied(_) = response {
            let mut observations = self.observations.lock();
            observations.unique_writes.push((key, value));
        }
    }

    async fn operate(&mut self) {
        let key = register(self.journal.elapsed(), &mut self.rng);
        let call = self.any_call();
        let returns_previous = self.rng.bool();
        let invoked_at = self.journal.elapsed();
        let response = self.store().call(&key, call, returns_previous).await;
        let completed_at = self.journal.elapsed();
        self.count(response);
        let (completed_at, found) = match response {
            StoreResponse::Applied(found) => (Some(completed_at), found),
            StoreResponse::Unknown => (None, None),
            // The server reported that the request had no effect. If a later read returns the value
            // from this request, the checker reports a violation.
            StoreResponse::NotApplied => return,
        };
        if let Some(found) = found {
            self.last = found;
        }
        let mut observations = self.observations.lock();
        observations.history.push(Operation {
            client: self.number,
            key,
            call,
            invoked_at: nanoseconds(invoked_at),
            completed_at: completed_at.map(nanoseconds),
            found,
        });
    }

    fn any_call(&mut self) -> Call {
        match self.rng.u64(..10) {
            0..4 => Call::Get,
            4..7 => Call::Put { value: self.new_value() },
            _ => Call::CompareAndSwap { expected: self.last, value: self.new_value() },
        }
    }

    fn count(&mut self, response: StoreResponse) {
        let mut observations = self.observations.lock();
        let count = match response {
            StoreResponse::Applied(_) => &mut observations.counts.succeeded,
            StoreResponse::Unknown => &mut observations.counts.unknown,
            StoreResponse::NotApplied => &mut observations.counts.rejected,
        };
        *count += 1;
        drop(observations);
        if !matches!(response, StoreResponse::Applied(_)) {
            self.switch_server();
        }
    }
}

pub fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("duration should fit in a u64")
}
