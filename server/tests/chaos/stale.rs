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
    let dir = temp_dir();
    let journal = Arc::new(Journal::new());
    let cluster = Cluster::start(dir.path(), Arc::clone(&journal), Rng::with_seed(0), None).await;
    let leader = cluster.leader().await.expect("cluster should have a leader");
    let other = (leader + 1) % COUNT;
    let partitioned = (leader + 2) % COUNT;
    let recorder = Recorder { cluster, journal };
    let mut history = vec![recorder.call(other, Call::Put { value: 1 }).await];
    history.push(recorder.call(partitioned, Call::Get).await);
    let rest: Vec<usize> = (0..COUNT).filter(|slot| *slot != partitioned).collect();
    let cluster = &recorder.cluster;
    cluster.change_links(&rest, &[partitioned], |link| link.state = LinkState::Stalled);
    history.push(recorder.call(other, Call::Put { value: 2 }).await);
    history.push(recorder.call(other, Call::Get).await);
    check(history.clone()).expect("history should be linearizable so far");
    history.push(recorder.get_local(partitioned).await);
    let violation = check(history).expect_err("stale read should be rejected");
    assert_eq!(violation.at, 4, "{violation}");
}

struct Recorder {
    cluster: Cluster,
    journal: Arc<Journal>,
}

impl Recorder {
    /// Sends a request and waits for the response.
    async fn call(&self, slot: usize, call: Call) -> Operation {
        let invoked_at = self.journal.elapsed();
        let response = self.store(slot).call(KEY, call, true).await;
        let StoreResponse::Applied(found) = response else {
            panic!("{call} at {slot}: {response:?}");
        };
        self.operation(slot, call, invoked_at, found)
    }

    async fn get_local(&self, slot: usize) -> Operation {
        let invoked_at = self.journal.elapsed();
        let found = self.store(slot).get_local(KEY).await;
        let found = found.expect("local read should succeed without a quorum");
        self.operation(slot, Call::Get, invoked_at, Some(found))
    }

    fn store(&self, slot: usize) -> Store {
        Store::new(self.cluster.client(slot), REQUEST_TIMEOUT)
    }

    fn operation(
        &self,
        slot: usize,
        call: Call,
        invoked_at: Duration,
        found: Option<littleraft_history::Content>,
    ) -> Operation {
        Operation {
            client: slot as u64,
            key: KEY.into(),
            call,
            invoked_at: nanoseconds(invoked_at),
            completed_at: Some(nanoseconds(self.journal.elapsed())),
            found,
        }
    }
}
