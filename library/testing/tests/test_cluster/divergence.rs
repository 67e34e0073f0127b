//! A divergence is found at the entry that causes it, although later entries hide it.

use std::cell::Cell;
use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};

use littleraft::{Context, StateMachine};
use littleraft_testing::{App, Test};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{SECOND, assert_fails, counters};

/// The command that one of the hosts applies differently.
const UNLUCKY: u64 = 13;

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum Symptom {
    #[default]
    State,
    Digest,
    Response,
    /// Only a projection can tell the faulty replica from the others.
    None,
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
        let is_wrong = self.is_faulty && value == UNLUCKY && self.symptom != Symptom::None;
        self.value = value + u64::from(is_wrong);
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
        builder.start(move || Register { symptom, is_faulty, ..Register::default() })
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
async fn state_is_compared_without_a_projection_or_a_digest() {
    assert_diverges(app(Symptom::State), "hashes").await;
}

#[tokio::test(start_paused = true)]
async fn last_states_are_compared_although_they_are_large() {
    for count in 200..203 {
        let large = |register: &Register| {
            ("x".repeat(1 << 19), register.is_faulty && register.value == UNLUCKY)
        };
        let test = Test::new(app(Symptom::None).compare(large)).run(async |cluster| {
            (0..count).for_each(|_| drop(cluster.replica(1).propose(0)));
            cluster.replica(1).propose(UNLUCKY).await.unwrap();
        });
        assert_fails(test, "where their states differ").await;
    }
}

#[tokio::test(start_paused = true)]
async fn paused_replica_fails_the_run() {
    let app = App::with(|builder, disk| {
        let replica = builder.start(Register::default)?;
        disk.replace_file("/replica/refuted".as_ref(), &[]).unwrap();
        Ok(replica)
    });
    let test = Test::new(app).replicas(1).run(async |cluster| cluster.restart(1).unwrap());
    assert_fails(test, "replica 1 has diverged").await;
}

#[tokio::test(start_paused = true)]
async fn order_within_a_response_text_is_compared() {
    #[derive(Default, Serialize, Deserialize)]
    struct Nodes;

    impl StateMachine for Nodes {
        type Command = ();
        type Response = String;

        fn apply(&mut self, (): (), _: &Context) -> String {
            format!("not one of {:?}", HashSet::<u8>::from_iter(0..30))
        }
    }

    let test = Test::new(App::new(Nodes::default)).run(async |cluster| {
        cluster.replica(1).propose(()).await.unwrap();
    });
    assert_fails(test, "responses differ").await;
}

/// All replicas replay the last command on a reordered free list, so they agree with each other.
#[tokio::test(start_paused = true)]
async fn other_behavior_after_a_restore_is_found() {
    /// Like a slab, it reuses the last freed slot, but the lowest one after a restore.
    #[derive(Default, Serialize, Deserialize)]
    struct Arena {
        used: BTreeSet<usize>,
        #[serde(skip)]
        freed: Vec<usize>,
    }

    impl StateMachine for Arena {
        type Command = Option<usize>;
        type Response = ();

        fn apply(&mut self, removed: Option<usize>, _: &Context) {
            if let Some(slot) = removed {
                self.used.remove(&slot);
                self.freed.push(slot);
            } else {
                let lowest = (0..).find(|slot| !self.used.contains(slot));
                self.used.extend(self.freed.pop().or(lowest));
            }
        }
    }

    let test = Test::new(App::new(Arena::default)).production_retention().run(async |cluster| {
        for command in [None; 5].into_iter().chain([Some(0), Some(3), Some(1)]) {
            cluster.replica(1).propose(command).await.unwrap();
        }
        sleep(30 * SECOND).await;
        cluster.replica(1).propose(None).await.unwrap();
        cluster.ids().into_iter().for_each(|id| cluster.crash(id));
        cluster.assert_agreement(|arena| arena.used.len()).await;
    });
    assert_fails(test, "hashes differ").await;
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
        let symptom = Symptom::Response;
        builder.start(move || Register { symptom, is_faulty, ..Register::default() })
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
