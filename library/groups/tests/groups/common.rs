//! A state machine, and helpers for tests on virtual time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use littleraft::status::{Event, Status};
use littleraft::{Context, StateMachine};
use littleraft_testing::{App, Test, TestCluster};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

pub const SECOND: Duration = Duration::from_secs(1);
pub const POISON: &str = "poison";

/// All commands, in order.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Journal(pub Vec<String>);

impl StateMachine for Journal {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, command: String, _: &Context) -> usize {
        assert_ne!(command, POISON);
        self.0.push(command);
        self.0.len()
    }
}

pub type Cluster = TestCluster<Journal>;

pub fn app(groups: u64) -> App<Journal> {
    App::groups(groups, |_, builder, _| builder.start(Journal::default))
}

pub fn test(groups: u64) -> Test<Journal> {
    Test::new(app(groups))
}

/// Records the events of all groups on a host, until it crashes.
pub fn record_events(cluster: &Cluster, id: u64) -> Arc<Mutex<Vec<(u64, Event)>>> {
    let events = Arc::<Mutex<Vec<_>>>::default();
    let recorded = events.clone();
    cluster.groups(id).observe(move |group, event| recorded.lock().push((group, event.clone())));
    events
}

/// Writes to each group of a host at once.
pub async fn write_all(cluster: &Cluster, id: u64, command: &str) {
    let groups = cluster.groups(id);
    let write = |group| groups.get(group).unwrap().propose(command.into());
    for result in join_all(groups.list().unwrap().into_iter().map(write)).await {
        result.unwrap();
    }
}

pub fn statuses(cluster: &Cluster, id: u64) -> Vec<Status> {
    let groups = cluster.groups(id);
    groups.list().unwrap().into_iter().map(|group| groups.get(group).unwrap().status()).collect()
}

pub fn terms(cluster: &Cluster, id: u64) -> Vec<u64> {
    statuses(cluster, id).iter().map(|status| status.term).collect()
}

/// Returns the number of leaders on each host.
pub fn leaders(cluster: &Cluster) -> Vec<u64> {
    let count = |id| if cluster.is_up(id) { cluster.groups(id).hosts()[0].leaders } else { 0 };
    cluster.ids().into_iter().map(count).collect()
}

pub async fn await_leaders(cluster: &Cluster, limit: Duration, expected: &[u64]) {
    let deadline = Instant::now() + limit;
    while leaders(cluster) != expected {
        assert!(Instant::now() < deadline, "the leaders are {:?}", leaders(cluster));
        sleep(SECOND / 10).await;
    }
}

pub async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        sleep(SECOND / 10).await;
    }
}

pub fn members(cluster: &Cluster) -> [(u64, String); 3] {
    [1, 2, 3].map(|id| (id, cluster.address(id)))
}

/// Waits until exactly these hosts have a directory for the group.
pub async fn await_hosts(cluster: &Cluster, group: u64, expected: &[u64]) {
    let has_group = |id: &u64| cluster.groups(*id).list().unwrap().contains(&group);
    let hosts = || cluster.ids().into_iter().filter(has_group).collect::<Vec<_>>();
    let deadline = Instant::now() + 120 * SECOND;
    while hosts() != expected {
        assert!(Instant::now() < deadline, "group {group} is on {:?}, not {expected:?}", hosts());
        sleep(SECOND / 10).await;
    }
}
