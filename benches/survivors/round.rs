//! One round: clients write through the two followers while the leader has its fault.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use little_raft_cli::demo::client::{Client, Outcome};
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use crate::three::{BOUND, Three};

/// The clients write for this time before the fault, so that they are no longer in step.
const WARM_UP: Duration = Duration::from_millis(200);

/// The clients of a round.
#[derive(Clone, Copy)]
pub struct Load {
    pub clients: usize,
    /// The pause of a client after each call.
    pub pause: Duration,
}

/// The results of a round.
#[derive(Debug, Default)]
pub struct Round {
    pub calls: u64,
    pub failed: u64,
    /// The time from the fault until a survivor names the new leader.
    pub election: Duration,
    /// The longest call, failed or not.
    pub longest: Duration,
    pub failed_but_applied: u64,
    /// The keys whose version is below their acknowledged puts, or above all puts that may have been applied.
    pub wrong_keys: u64,
}

/// The calls of one client.
#[derive(Default)]
struct Calls {
    key: String,
    acknowledged: u64,
    refused: u64,
    unknown: u64,
    longest: Duration,
}

/// The progress of a round, as its clients see it.
struct Progress {
    started: Barrier,
    is_elected: AtomicBool,
}

/// Runs a round on keys that begin with `prefix`. The group is whole before and after it.
pub async fn run(three: &mut Three, load: Load, prefix: &str) -> Round {
    let leader = three.whole().await;
    let survivors = three.clients_without(leader);
    let progress = Arc::new(Progress {
        started: Barrier::new(load.clients + 1),
        is_elected: AtomicBool::new(false),
    });
    let mut writing = JoinSet::new();
    for (number, client) in (0..load.clients).zip(survivors.iter().cycle()) {
        let (key, progress) = (format!("{prefix}{number}"), Arc::clone(&progress));
        writing.spawn(write(client.clone(), key, load.pause, progress));
    }
    progress.started.wait().await;
    tokio::time::sleep(WARM_UP).await;

    let election = three.depose(leader).await;
    progress.is_elected.store(true, Relaxed);
    let clients = tokio::time::timeout(BOUND, writing.join_all()).await;
    let clients = clients.expect("the new leader takes writes");
    three.repair(leader).await;
    three.whole().await;

    let mut round = Round {
        election,
        ..Round::default()
    };
    let found = survivors[0].get_all(prefix, None).await;
    let (_, keys) = found.expect("the group is whole");
    for calls in clients {
        let key = keys.iter().find(|key| key.key == calls.key);
        round.add(&calls, key.map_or(0, |key| key.version.unsigned_abs()));
    }
    round
}

/// Puts one key again and again, until a put that began after the election is acknowledged. No put is repeated.
async fn write(client: Client, key: String, pause: Duration, progress: Arc<Progress>) -> Calls {
    let mut calls = Calls {
        key,
        ..Calls::default()
    };
    calls.put(&client).await;
    progress.started.wait().await;
    loop {
        let is_last = progress.is_elected.load(Relaxed);
        if calls.put(&client).await && is_last {
            return calls;
        }
        tokio::time::sleep(pause).await;
    }
}

impl Calls {
    /// Returns whether the put was acknowledged. The client waits longer than the servers' own time limits.
    async fn put(&mut self, client: &Client) -> bool {
        let begun = Instant::now();
        let outcome = client.put(&self.key, "value", BOUND).await;
        self.longest = self.longest.max(begun.elapsed());
        match outcome {
            Outcome::Acknowledged { .. } => self.acknowledged += 1,
            Outcome::Refused | Outcome::Unsent => self.refused += 1,
            Outcome::Unknown { .. } => self.unknown += 1,
        }
        matches!(outcome, Outcome::Acknowledged { .. })
    }
}

impl Round {
    fn add(&mut self, calls: &Calls, version: u64) {
        let failed = calls.refused + calls.unknown;
        self.calls += calls.acknowledged + failed;
        self.failed += failed;
        self.longest = self.longest.max(calls.longest);
        match version.checked_sub(calls.acknowledged) {
            Some(more) if more <= calls.unknown => self.failed_but_applied += more,
            _ => self.wrong_keys += 1,
        }
    }
}
