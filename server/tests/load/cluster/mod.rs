//! Three replicas as real processes, with clients that write in the background.

pub mod change;
pub mod ledger;
pub mod replicas;
pub mod writer;

use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::StatusResponse;
use littleraft_launcher::client::Client;
use littleraft_test_support::eventually_async;
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::common::temp_dir;
use ledger::Ledger;
use replicas::{COUNT, Replicas, SLOTS, State};
use writer::{SHORT_TIMEOUT, Writer};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Flags for clusters whose members are killed often: fast elections, and a short log so that some
/// replicas catch up from a snapshot.
pub const FAST_FAILOVER: [&str; 3] =
    ["--snapshot-count=200", "--heartbeat-interval=25", "--election-timeout=200"];
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// The prefix of the writer's keys.
const PREFIX: &str = "write/";

pub struct TestCluster {
    pub replicas: Replicas,
    pub clients: Vec<Client>,
    dir: TempDir,
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.replicas.kill_all();
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("the replicas' logs are in {}", self.dir.path().display());
        }
    }
}

impl TestCluster {
    /// Starts three replicas and waits until all follow one leader.
    pub async fn start(flags: &[&str]) -> Self {
        let mut cluster = Self::new(flags);
        cluster.start_all().await;
        cluster
    }

    /// Prepares three replicas without starting them.
    pub fn new(flags: &[&str]) -> Self {
        let dir = temp_dir();
        let replicas = Replicas::new(dir.path().into(), flags);
        let clients = clients(&replicas);
        Self { replicas, clients, dir }
    }

    pub async fn start_all(&mut self) {
        for replica in 0..COUNT {
            self.replicas.start(replica);
        }
        self.wait_for_leader().await;
    }

    /// Connects to a replica that is running.
    pub async fn channel(&self, replica: usize) -> Channel {
        let address = format!("http://{}", self.replicas.client_address(replica));
        let endpoint = Channel::from_shared(address).expect("URL should be valid");
        endpoint.connect().await.expect("server should accept connections")
    }

    /// Starts a writer with a short timeout, for tests that kill replicas.
    pub fn write(&self, lanes: usize) -> Writer {
        Writer::start(&self.clients, PREFIX, lanes, SHORT_TIMEOUT)
    }

    /// Starts a writer whose timeout is long enough for every write to complete.
    pub fn write_with_long_timeout(&self, lanes: usize) -> Writer {
        Writer::start(&self.clients, PREFIX, lanes, TIMEOUT)
    }

    /// Waits for an acknowledged write that began after `since`.
    pub async fn acknowledged_since(&mut self, writer: &Writer, since: Instant) -> Duration {
        let acknowledged = writer.acknowledged_since(since);
        match tokio::time::timeout(TIMEOUT, acknowledged).await {
            Ok(Ok(at)) => at - since,
            _ => panic!("writes are no longer acknowledged; {:?}", self.states()),
        }
    }

    /// Waits until `count` additional writes are acknowledged.
    pub async fn wait_for_writes(&mut self, writer: &Writer, count: usize) {
        let total = || writer.acknowledged();
        let target = total() + count;
        self.until("more writes", async |_| (total() >= target).then_some(())).await;
    }

    /// Waits until the first three replicas agree on a leader, and returns that leader. The leader
    /// may be a replica that joined later.
    pub async fn wait_for_leader(&mut self) -> usize {
        self.until("all replicas to agree on a leader", async |cluster| {
            let mut statuses = Vec::new();
            for client in &cluster.clients[..COUNT] {
                statuses.push(client.status(STATUS_TIMEOUT).await.ok()?);
            }
            let first = (statuses[0].leader, statuses[0].raft_term);
            let same = |status: &StatusResponse| (status.leader, status.raft_term) == first;
            if !statuses.iter().all(same) {
                return None;
            }
            for (replica, client) in cluster.clients.iter().enumerate() {
                let status = client.status(STATUS_TIMEOUT).await;
                if status.is_ok_and(|status| own_id(&status) == first.0) {
                    return Some(replica);
                }
            }
            None
        })
        .await
    }

    pub async fn until<T>(
        &mut self,
        what: &str,
        mut send_request: impl AsyncFnMut(&Self) -> Option<T>,
    ) -> T {
        eventually_async(async || {
            if let Some(response) = send_request(self).await {
                return Ok(response);
            }
            let states = self.states();
            let has_exited = |state: &State| matches!(state, State::Exited(_));
            assert!(!states.iter().any(has_exited), "waiting for {what}: {states:?}");
            Err(format!("{what}: {states:?}"))
        })
        .await
    }

    pub fn states(&mut self) -> Vec<State> {
        (0..SLOTS).map(|replica| self.replicas.state(replica)).collect()
    }

    /// Returns the last index in the log of a replica.
    pub async fn last_index(&mut self, replica: usize) -> u64 {
        self.until("the replica's last index", async |cluster| {
            let status = cluster.clients[replica].status(STATUS_TIMEOUT).await;
            status.ok().map(|status| status.raft_index)
        })
        .await
    }

    pub async fn id(&mut self, replica: usize) -> u64 {
        self.until("the replica's ID", async |cluster| {
            let status = cluster.clients[replica].status(STATUS_TIMEOUT).await;
            status.ok().map(|status| own_id(&status))
        })
        .await
    }

    /// Compares the data of all replicas with the acknowledged writes.
    pub async fn verify(&mut self, ledger: &Ledger) {
        self.verify_at(ledger, &[0, 1, 2]).await;
    }

    /// Compares the data of these replicas with the acknowledged writes.
    pub async fn verify_at(&mut self, ledger: &Ledger, members: &[usize]) {
        // Read all replicas at the same revision, because writes with an unknown outcome may still
        // take effect.
        let mut found = Vec::new();
        let mut revision = None;
        for &replica in members {
            let send_request = async |cluster: &Self| {
                cluster.clients[replica].get_all(PREFIX, revision).await.ok()
            };
            let (at, keys) = self.until("all keys", send_request).await;
            revision = Some(at);
            found.push(keys);
        }
        let verdict = ledger.check(&found);
        assert!(verdict.is_clean(), "{verdict:#?}");
        println!(
            "{} writes, {} acknowledged, {} unknown of which {} took effect",
            ledger.writes(),
            ledger.acknowledged(),
            ledger.unknown(),
            ledger.unknown_found(&found[0]),
        );
    }
}

fn clients(replicas: &Replicas) -> Vec<Client> {
    let client = |replica| Client::new(&replicas.client_address(replica));
    (0..SLOTS).map(client).collect()
}

fn own_id(status: &StatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.member_id)
}
