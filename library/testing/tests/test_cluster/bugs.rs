//! Random faults find typical bugs in the code around a state machine, and its correction passes.

use std::time::Duration;

use littleraft::request::ProposeOptions;
use littleraft::{Context, Replica, StateMachine};
use littleraft_testing::{App, Test, TestCluster};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{Counter, assert_fails, counters};

const PAUSE: Duration = Duration::from_millis(200);

/// The seeds within which each bug must be found, and which the corrected code must pass.
fn with_seeds<M: StateMachine>(test: Test<M>) -> Test<M> {
    test.seeds(1..=10)
}

async fn charge(uses_session: bool) {
    let test = with_seeds(counters()).run(async |cluster| {
        let mut session = cluster.replica(1).register_session().await.unwrap();
        cluster.inject_faults();
        for _ in 0..100 {
            let id = session.next_request_id();
            let options = || {
                if uses_session {
                    ProposeOptions::new().request_id(id)
                } else {
                    ProposeOptions::new()
                }
            };
            while cluster.any().await.propose_with(1, options()).await.is_err() {
                sleep(PAUSE).await;
            }
            session.acknowledge(id);
            sleep(PAUSE).await;
        }
        let total = cluster.assert_agreement(|counter| counter.0).await;
        assert_eq!(total, 100, "charged twice");
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn retry_without_a_session_charges_twice() {
    assert_fails(charge(false), "charged twice").await;
    charge(true).await;
}

async fn read_after_write(is_linearizable: bool) {
    let test = with_seeds(counters()).run(async |cluster| {
        cluster.inject_faults();
        let mut acknowledged = 0;
        for _ in 0..50 {
            acknowledged = cluster.any().await.propose(1).await.unwrap_or(acknowledged);
            sleep(PAUSE).await;
            let replica = cluster.any().await;
            let seen = if is_linearizable {
                replica.read(|counter| counter.0).await
            } else {
                replica.read_stale(|counter| counter.0).await.map(|read| read.value)
            };
            assert!(seen.unwrap_or(acknowledged) >= acknowledged, "missed a write");
        }
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn stale_read_misses_a_write() {
    assert_fails(read_after_write(false), "missed a write").await;
    read_after_write(true).await;
}

/// The numbers of the invoices that have been issued.
#[derive(Default, Serialize, Deserialize)]
struct Invoices(Vec<usize>);

impl StateMachine for Invoices {
    type Command = usize;
    type Response = ();

    fn apply(&mut self, number: usize, _: &Context) {
        self.0.push(number);
    }
}

async fn issue_invoices(replica: Replica<Invoices>, is_fenced: bool) {
    while let Ok(leadership) = replica.leadership().await {
        let next = replica.read(|invoices| invoices.0.len()).await;
        sleep(PAUSE).await;
        match next {
            Ok(next) if is_fenced => drop(leadership.propose(next).await),
            Ok(next) => drop(replica.propose(next).await),
            Err(_) => {}
        }
    }
}

async fn run_leader_task(is_fenced: bool) {
    let app = App::new(Invoices::default).task(move |replica| issue_invoices(replica, is_fenced));
    let test = with_seeds(Test::new(app)).run(async |cluster| {
        cluster.inject_faults();
        sleep(Duration::from_secs(30)).await;
        let numbers = cluster.assert_agreement(|invoices| invoices.0.clone()).await;
        assert!(!numbers.is_empty());
        assert!(numbers.iter().copied().eq(0..numbers.len()), "duplicate invoice");
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn unfenced_leader_task_issues_duplicates() {
    assert_fails(run_leader_task(false), "duplicate invoice").await;
    run_leader_task(true).await;
}

#[derive(Default, Serialize, Deserialize)]
struct Cached<const REBUILDS: bool> {
    amounts: Vec<u64>,
    #[serde(skip)]
    sum: u64,
}

impl<const REBUILDS: bool> StateMachine for Cached<REBUILDS> {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64, _: &Context) -> u64 {
        self.amounts.push(amount);
        self.sum += amount;
        self.sum
    }

    fn restore(&mut self, snapshot: Self) {
        *self = snapshot;
        if REBUILDS {
            self.sum = self.amounts.iter().sum();
        }
    }
}

async fn write<M: StateMachine<Command = u64>>(cluster: &TestCluster<M>) {
    for _ in 0..60 {
        let _ = cluster.any().await.propose(1).await;
        sleep(PAUSE).await;
    }
}

async fn use_cache<const REBUILDS: bool>() {
    let test = with_seeds(Test::new(App::new(Cached::<REBUILDS>::default)));
    test.run(async |cluster| {
        cluster.inject_faults();
        write(&cluster).await;
        cluster.assert_agreement(|cached| cached.sum).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cache_is_not_rebuilt_after_a_snapshot() {
    assert_fails(use_cache::<false>(), "the replicas disagree").await;
    use_cache::<true>().await;
}

/// The compatible upgrade is in the guide's example.
#[tokio::test(start_paused = true)]
async fn incompatible_upgrade_cannot_read_the_snapshot() {
    let test = Test::new(App::new(Counter::default)).run(async |cluster| {
        write(&cluster).await;
        cluster.start(1, &App::new(Cached::<true>::default)).unwrap();
    });
    assert_fails(test, "cannot decode the snapshot").await;
}
