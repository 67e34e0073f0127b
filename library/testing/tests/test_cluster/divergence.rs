//! A divergence is found at the entry that causes it, although later entries hide it.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

use littleraft::{Context, StateMachine};
use littleraft_testing::{App, Test};
use serde::{Deserialize, Serialize};

use crate::{assert_fails, counters};

/// The command that one of the hosts applies differently.
const UNLUCKY: u64 = 13;

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum Symptom {
    #[default]
    State,
    Digest,
    Response,
}

/// Keeps the last command.
#[derive(Default, Serialize, Deserialize)]
struct Register {
    value: u64,
    symptom: Symptom,
    #[serde(skip)]
    is_faulty: bool,
}

impl StateMachine for Register {
    type Command = u64;
    type Response = Option<u64>;

    fn apply(&mut self, value: u64, _: &Context) -> Option<u64> {
        self.value = value + u64::from(self.is_faulty && value == UNLUCKY);
        (self.symptom == Symptom::Response).then_some(self.value)
    }

    fn restore(&mut self, snapshot: Self) {
        self.value = snapshot.value;
    }

    fn digest(&self) -> Option<u64> {
        (self.symptom == Symptom::Digest).then_some(self.value)
    }
}

fn app(symptom: Symptom) -> App<Register> {
    App::with(move |builder, _| {
        let is_faulty = builder.id().0 == 2;
        builder.start(move || Register { value: 0, symptom, is_faulty })
    })
}

/// Proposes a burst, so that the unlucky command is in the middle of a batch.
async fn assert_diverges(app: App<Register>, subject: &str) {
    let unlucky_index = Cell::new(0);
    let test = Test::new(app).run(async |cluster| {
        let leader = cluster.replica(cluster.leader().await);
        leader.propose(0).await.unwrap();
        unlucky_index.set(leader.status().last_index + UNLUCKY);
        (1..=6_000).for_each(|value| drop(leader.propose(value)));
        leader.propose(0).await.unwrap();
        cluster.assert_agreement(|register| register.value).await;
    });
    let message = assert_fails(test, "the replicas disagree").await;
    let expected = format!("at index {}, where their {subject} differ", unlucky_index.get());
    assert!(message.contains(&expected), "{message}");
}

#[tokio::test(start_paused = true)]
async fn overwritten_state_is_compared() {
    assert_diverges(app(Symptom::State).compare(|register| register.value), "states").await;
}

#[tokio::test(start_paused = true)]
async fn large_state_is_compared_less_often() {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    let large = |register: &Register| {
        CALLS.fetch_add(1, Ordering::Relaxed);
        // From the thousandth command on, the faulty replica differs for good.
        ("x".repeat(1 << 19), register.is_faulty && register.value >= UNLUCKY + 1_000)
    };
    let test = Test::new(app(Symptom::State).compare(large)).run(async |cluster| {
        let leader = cluster.replica(cluster.leader().await);
        (1..1_040).for_each(|value| drop(leader.propose(UNLUCKY + value)));
        leader.propose(UNLUCKY + 1_040).await.unwrap();
        cluster.assert_agreement(|_| ()).await;
    });
    assert_fails(test, "where their states differ").await;
    assert!(CALLS.load(Ordering::Relaxed) < 400, "{CALLS:?} calls");
}

#[tokio::test(start_paused = true)]
async fn large_state_is_shown_around_its_first_difference() {
    let padded = |register: &Register| (vec![0; 1_000], register.value, vec![0; 1_000]);
    let test = Test::new(app(Symptom::State).compare(padded)).run(async |cluster| {
        cluster.replica(2).propose(UNLUCKY).await.unwrap();
        cluster.assert_agreement(|_| ()).await;
    });
    let message = assert_fails(test, "0], 14, [0").await;
    assert!(message.contains("0], 13, [0") && message.len() < 2_000, "{message}");
}

#[tokio::test(start_paused = true)]
async fn digests_are_compared() {
    assert_diverges(app(Symptom::Digest), "digests").await;
}

#[tokio::test(start_paused = true)]
async fn responses_are_compared() {
    assert_diverges(app(Symptom::Response), "encoded responses").await;
}

#[tokio::test(start_paused = true)]
async fn replica_is_compared_with_itself_after_a_restart() {
    let starts = Cell::new(0);
    let app = App::with(move |builder, _| {
        let is_faulty = starts.replace(starts.get() + 1) > 0;
        builder.start(move || Register { value: 0, symptom: Symptom::Response, is_faulty })
    });
    let test = Test::new(app).replicas(1).run(async |cluster| {
        cluster.replica(1).propose(UNLUCKY).await.unwrap();
        cluster.restart(1).unwrap();
        cluster.replica(1).propose(0).await.unwrap();
    });
    assert_fails(test, "replica 1, after a restart").await;
}

#[tokio::test(start_paused = true)]
async fn new_cluster_is_not_compared_with_the_lost_one() {
    let test = counters().replicas(1).run(async |cluster| {
        cluster.replica(1).propose(1).await.unwrap();
        cluster.wipe(1);
        cluster.restart(1).unwrap();
        assert_eq!(cluster.replica(1).propose(2).await, Ok(2));
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn panic_in_a_projection_fails_the_test() {
    let app = app(Symptom::State).compare(|register| assert_ne!(register.value, 5, "no value"));
    let test = Test::new(app).run(async |cluster| drop(cluster.replica(1).propose(5).await));
    assert_fails(test, "no value").await;
}
