//! `assert_agreement` accepts correct state machines, and rejects those that are not deterministic
//! or have incomplete snapshots.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, SystemTime};

use littleraft::{Context, StateMachine};
use littleraft_testing::{App, Test};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::assert_fails;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
enum Bug {
    #[default]
    None,
    IterationOrder,
    SkippedField,
    SystemClock,
    Panic,
}

/// Responds with a `HashMap`, and has both a timer and a digest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Bank {
    bug: Bug,
    accounts: HashMap<u64, u64>,
    holds: BTreeMap<u64, SystemTime>,
    updated_at: Option<SystemTime>,
    #[serde(skip)]
    receipts: u64,
}

impl StateMachine for Bank {
    type Command = (u64, u64);
    type Response = HashMap<u64, u64>;

    fn apply(&mut self, (account, amount): (u64, u64), context: &Context) -> Self::Response {
        *self.accounts.entry(account).or_default() += amount;
        self.holds.insert(account, context.time + Duration::from_millis(300));
        match self.bug {
            Bug::None => {}
            Bug::IterationOrder => *self.accounts.values_mut().next().unwrap() += 1,
            Bug::SkippedField => self.receipts += 1,
            Bug::SystemClock => self.updated_at = Some(SystemTime::now()),
            Bug::Panic => assert_ne!(amount, 0, "empty deposit"),
        }
        self.accounts.clone()
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.holds.values().min().copied()
    }

    fn on_timer(&mut self, context: &Context) {
        self.holds.retain(|_, end| *end > context.time);
    }

    fn digest(&self) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        let accounts: BTreeMap<_, _> = self.accounts.iter().collect();
        (accounts, &self.holds).hash(&mut hasher);
        Some(hasher.finish())
    }
}

async fn run(bug: Bug) {
    let app = App::new(move || Bank { bug, ..Bank::default() });
    let test = Test::new(app).seeds(1..=10).run(async |cluster| {
        cluster.inject_faults();
        for _ in 0..100 {
            let deposit = (cluster.random(8), cluster.random(50));
            let _ = cluster.any().await.propose(deposit).await;
            sleep(Duration::from_millis(100)).await;
        }
        cluster.assert_agreement(Clone::clone).await;
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn correct_state_machine_passes() {
    run(Bug::None).await;
}

#[tokio::test(start_paused = true)]
async fn divergence_is_found() {
    assert_fails(run(Bug::IterationOrder), "`apply` is not deterministic").await;
    assert_fails(run(Bug::SkippedField), "the replicas disagree").await;
    assert_fails(run(Bug::SystemClock), "the replicas disagree").await;
}

#[tokio::test(start_paused = true)]
async fn panic_in_apply_is_found() {
    assert_fails(run(Bug::Panic), "empty deposit").await;
}
