//! Clients that propose slow commands, and count their outcomes.

use std::time::{Duration, Instant};
use std::{mem, thread};

use littleraft::Replica;
use littleraft::error::{ProposeError, Unavailable};
use littleraft::raw::Bytes;
use littleraft::request::ProposeOptions;
use serde::{Deserialize, Serialize};

use crate::child::Counter;

/// The command for which `apply` sleeps for [`SLOW_APPLY`].
pub(crate) const SLOW_COMMAND: &[u8] = b"slow";
pub(crate) const SLOW_APPLY: Duration = Duration::from_millis(5);
const FLOOD_IN_FLIGHT: usize = 4_000;
/// The interval at which each client proposes commands.
const INTERVAL: Duration = Duration::from_millis(100);

/// The outcomes of one client's commands.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcomes {
    /// The number of acknowledged commands.
    pub ok: u32,
    /// The number of commands that were rejected as `Busy`.
    pub busy: u32,
    /// The number of commands that ended as `Unknown`.
    pub unknown: u32,
    /// The number of commands that failed with any other error.
    pub other: u32,
    /// The time until the last command had ended, in seconds.
    pub seconds: f64,
    /// The sorted latencies of a light client's commands, including failed ones, in milliseconds.
    pub latencies_ms: Vec<f64>,
}

impl Outcomes {
    fn record<T>(&mut self, result: Result<T, ProposeError>) {
        match result {
            Ok(_) => self.ok += 1,
            Err(ProposeError::Unavailable(Unavailable::Busy)) => self.busy += 1,
            Err(ProposeError::Unknown(_)) => self.unknown += 1,
            Err(_) => self.other += 1,
        }
    }
}

/// Keeps thousands of commands in flight for `time`, and then waits for the remaining ones.
pub(crate) fn flood(
    replica: &Replica<Counter>,
    time: Duration,
    timeout: Option<Duration>,
) -> Outcomes {
    let options = timeout.into_iter().fold(ProposeOptions::new(), ProposeOptions::timeout);
    let propose = || replica.propose_with(Bytes::from_static(SLOW_COMMAND), options);
    let mut outcomes = Outcomes::default();
    let mut in_flight = Vec::new();
    let started_at = Instant::now();
    while started_at.elapsed() < time {
        in_flight.resize_with(FLOOD_IN_FLIGHT, propose);
        thread::sleep(INTERVAL);
        for pending in mem::take(&mut in_flight) {
            match pending.wait_timeout(Duration::ZERO) {
                Ok(result) => outcomes.record(result),
                Err(pending) => in_flight.push(pending),
            }
        }
    }
    for pending in in_flight {
        outcomes.record(pending.wait());
    }
    outcomes.seconds = started_at.elapsed().as_secs_f64();
    outcomes
}

/// Proposes one command per interval for `time`. It does not wait for earlier commands, because an
/// outage would otherwise count as a single slow command.
pub(crate) fn light_load(replica: &Replica<Counter>, time: Duration) -> Outcomes {
    let propose = || {
        let started_at = Instant::now();
        (replica.propose(Bytes::from_static(SLOW_COMMAND)).wait(), started_at.elapsed())
    };
    let mut outcomes = Outcomes::default();
    let started_at = Instant::now();
    thread::scope(|scope| {
        let mut requests = Vec::new();
        while started_at.elapsed() < time {
            requests.push(scope.spawn(propose));
            thread::sleep(INTERVAL);
        }
        for request in requests {
            let (result, latency) = request.join().expect("client should not panic");
            outcomes.record(result);
            outcomes.latencies_ms.push(latency.as_secs_f64() * 1e3);
        }
    });
    outcomes.latencies_ms.sort_by(f64::total_cmp);
    outcomes.seconds = started_at.elapsed().as_secs_f64();
    outcomes
}
