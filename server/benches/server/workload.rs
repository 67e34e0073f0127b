//! The clients and their requests.

use std::fmt;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::RangeRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::Cluster;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::Channel;

use crate::common::{self, connect, key, put};

/// The number of distinct keys.
const KEYS: usize = 10_000;
/// The number of keys that a range read returns.
const RANGE_KEYS: usize = 1_000;

/// The kind of request that the clients send. All reads are linearizable.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Workload {
    Put,
    Get,
    Range,
}

impl Workload {
    pub const ALL: [Self; 3] = [Self::Put, Self::Get, Self::Range];
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Range => "range",
        })
    }
}

/// The parameters of the load.
#[derive(Clone, Copy)]
pub struct Load {
    pub clients: usize,
    pub connections: usize,
    /// The size of a value.
    pub bytes: usize,
    /// The duration of a round.
    pub time: Duration,
    /// Whether the clients connect to all members, rather than only to the leader.
    pub all_members: bool,
}

/// The results of one round for one cluster.
pub struct Round {
    pub rate: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// The CPU time of all three servers per request.
    pub cpu_us: f64,
}

impl Load {
    /// Writes every key once.
    pub async fn populate(self, cluster: &Cluster) {
        let leader = cluster.members[cluster.leader().await];
        common::populate(leader, KEYS, move |_| self.value()).await;
    }

    /// Runs one round, in which each client has one request in flight at a time.
    pub async fn measure(self, workload: Workload, cluster: &Cluster) -> Round {
        let members = if self.all_members {
            cluster.members.clone()
        } else {
            vec![cluster.members[cluster.leader().await]]
        };
        let mut connections = Vec::new();
        for member in members.into_iter().cycle().take(self.connections) {
            let client = KvClient::new(connect(member).await);
            connections.push(client.max_decoding_message_size(usize::MAX));
        }
        let cpu_before = cluster.cpu_time();
        let start = Instant::now();
        let clients = (1..).zip(connections.into_iter().cycle().take(self.clients));
        let tasks: JoinSet<Vec<f64>> =
            clients.map(|(seed, client)| self.run_client(workload, client, seed, start)).collect();
        let mut millis = tasks.join_all().await.concat();
        let rate = millis.len() as f64 / start.elapsed().as_secs_f64();
        let cpu = cluster.cpu_time() - cpu_before;
        millis.sort_by(f64::total_cmp);
        Round {
            rate,
            p50_ms: millis[millis.len() / 2],
            p99_ms: millis[millis.len() * 99 / 100],
            cpu_us: cpu.as_secs_f64() * 1e6 / millis.len() as f64,
        }
    }

    /// Sends requests for random keys until the round ends, and returns their latencies.
    async fn run_client(
        self,
        workload: Workload,
        mut client: KvClient<Channel>,
        seed: u64,
        start: Instant,
    ) -> Vec<f64> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut millis = Vec::new();
        while start.elapsed() < self.time {
            let number = rng.usize(..KEYS);
            let sent = Instant::now();
            let result = self.send(workload, &mut client, number).await;
            result.expect("request should succeed");
            millis.push(sent.elapsed().as_secs_f64() * 1e3);
        }
        millis
    }

    async fn send(
        self,
        workload: Workload,
        client: &mut KvClient<Channel>,
        number: usize,
    ) -> Result<(), Status> {
        let (first, end, count) = match workload {
            Workload::Put => return client.put(put(number, self.value())).await.map(drop),
            Workload::Get => (number, String::new(), 1),
            Workload::Range => {
                let first = number % (KEYS - RANGE_KEYS);
                (first, key(first + RANGE_KEYS), RANGE_KEYS)
            }
        };
        let request = RangeRequest {
            key: key(first).into(),
            range_end: end.into(),
            ..RangeRequest::default()
        };
        assert_eq!(client.range(request).await?.get_ref().kvs.len(), count);
        Ok(())
    }

    fn value(self) -> Vec<u8> {
        vec![b'v'; self.bytes]
    }
}
