//! Tests the history checker against real servers: it must reject a stale read from a partitioned
//! server.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use littleraft_history::{Call, Operation, check};

use crate::cluster::{COUNT, Cluster};
use crate::common::temp_dir;
use crate::journal::Journal;
use crate::link::LinkState;
use crate::store::{Store, StoreResponse};
use crate::workload::nanoseconds;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const KEY: &str = "register";

#[test]
fn stale_read_is_detected() {
    let runtime = tokio::runtime::Runtime::new().expect("runtime should start");
    let found = runtime
        .block_on(async { tokio::time::timeout(Duration::from_secs(120), scenario()).await });
    runtime.shutdown_background();
    found.expect("test timed out");
}

async fn scenario() {
    let folder = temp_dir();
    let journal = Arc::new(Journal::new());
    let cluster =
        Cluster::start(folder.path(), Arc::clone(&journal), Rng::with_seed(0), None).await;
    let leader = cluster
        .leader()
        .await
        .expect("cluster should have a leader");
    let other = (leader + 1) % COUNT;
    let cut_off = (leader + 2) % COUNT;
    let recorder = Recorder { cluster, journal };
    let mut history = vec![recorder.call(other, Call::Put { value: 1 }).await];
    history.push(recorder.call(cut_off, Call::Get).await);
    let rest: Vec<usize> = (0..COUNT).filter(|place| *place != cut_off).collect();
    let cluster = &recorder.cluster;
    cluster.change_links(&rest, &[cut_off], |link| link.passage = LinkState::Held);
    history.push(recorder.call(other, Call::Put { value: 2 }).await);
    history.push(recorder.call(other, Call::Get).await);
    check(history.clone()).expect("history should be linearizable so far");
    history.push(recorder.get_local(cut_off).await);
    let violation = check(history).expect_err("stale read should be rejected");
    assert_eq!(violation.at, 4, "{violation}");
}

struct Recorder {
    cluster: Cluster,
    journal: Arc<Journal>,
}

impl Recorder {
    /// Sends a request and waits for the response.
    async fn call(&self, place: usize, call: Call) -> Operation {
        let called = self.journal.elapsed();
        let answer = self.store(place).call(KEY, call, true).await;
        let StoreResponse::Done(found) = answer else {
            panic!("{call} at {place}: {answer:?}");
        };
        self.operation(place, call, called, found)
    }

    async fn get_local(&self, place: usize) -> Operation {
        let called = self.journal.elapsed();
        let found = self.store(place).get_local(KEY).await;
        let found = found.expect("local read should succeed without a quorum");
        self.operation(place, Call::Get, called, Some(found))
    }

    fn store(&self, place: usize) -> Store {
        Store::new(self.cluster.client(place), REQUEST_TIMEOUT)
    }

    fn operation(
        &self,
        place: usize,
        call: Call,
        called: Duration,
        found: Option<littleraft_history::Content>,
    ) -> Operation {
        Operation {
            client: place as u64,
            key: KEY.into(),
            call,
            called: nanoseconds(called),
            ended: Some(nanoseconds(self.journal.elapsed())),
            found,
        }
    }
}
