//! A cluster of three servers, with fault injection for its leader.

use std::path::Path;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::StatusResponse;
use littleraft_launcher::client::Client;
use littleraft_launcher::{Addresses, Cluster, Product, poll};

use crate::relay::Relays;

/// The timeout for each step, which is generous enough for a busy host.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A way in which the leader is lost.
#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    Killed,
    Paused,
    Partitioned,
    Transfer,
}

impl Fault {
    pub const ALL: [Self; 4] = [Self::Killed, Self::Paused, Self::Partitioned, Self::Transfer];

    pub fn name(self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::Paused => "paused",
            Self::Partitioned => "cut off",
            Self::Transfer => "handing over",
        }
    }
}

/// A cluster in which every leader is subjected to the same fault.
pub struct FaultyCluster {
    fault: Fault,
    cluster: Cluster,
    relays: Relays,
}

impl FaultyCluster {
    /// Starts the cluster. Relays are used only if the fault requires them, because a relay would
    /// keep accepting connections after its member has been killed, which would distort the
    /// results.
    pub async fn start(product: &Product, fault: Fault, parent: &Path) -> Self {
        let has_relays = fault == Fault::Partitioned;
        let members: [Addresses; 3] = std::array::from_fn(|_| {
            if has_relays { Addresses::behind_relay() } else { Addresses::free() }
        });
        let cluster = Cluster::start(product, &members, parent);
        let mut relays = Relays::default();
        if has_relays {
            let pids = [0, 1, 2].map(|member| cluster.servers[member].pid());
            for (addresses, pid) in members.into_iter().zip(pids) {
                relays.add(addresses, pid, pids).await;
            }
        }
        Self { fault, cluster, relays }
    }

    /// Returns the clients of the two other members.
    pub fn clients_without(&self, member: usize) -> [Client; 2] {
        [1, 2].map(|step| self.cluster.clients[(member + step) % 3].clone())
    }

    /// Waits until all members follow one leader and have applied its log. Returns the leader.
    pub async fn healthy_leader(&self) -> usize {
        self.cluster.leader().await
    }

    /// Injects the fault, and returns the time until a surviving member reports a new leader.
    pub async fn depose(&self, leader: usize) -> Duration {
        let remaining = self.clients_without(leader);
        let old = status(&self.cluster.clients[leader]).await;
        assert_eq!(old.leader, id(&old), "the leader changed without a fault");
        let successor = id(&status(&remaining[0]).await);
        let started_at = Instant::now();
        let election = poll("a new leader", POLL_INTERVAL, async || {
            for client in &remaining {
                if reports_successor(&status(client).await, id(&old)) {
                    return Some(started_at.elapsed());
                }
            }
            None
        });
        tokio::join!(self.inject_fault(leader, successor), election).1
    }

    async fn inject_fault(&self, leader: usize, successor: u64) {
        match self.fault {
            Fault::Killed => self.cluster.servers[leader].kill(),
            Fault::Paused => self.cluster.servers[leader].pause(),
            Fault::Partitioned => self.relays.partition(Some(self.cluster.servers[leader].pid())),
            Fault::Transfer => {
                let moved = self.cluster.clients[leader].move_leader(successor).await;
                moved.expect("leadership transfer should succeed");
            }
        }
    }

    /// Repairs the former leader.
    pub async fn repair(&mut self, member: usize) {
        match self.fault {
            Fault::Killed => self.cluster.servers[member].restart(),
            Fault::Paused => self.cluster.servers[member].resume(),
            Fault::Partitioned => {
                let isolated = status(&self.cluster.clients[member]).await;
                assert!(
                    !reports_successor(&isolated, id(&isolated)),
                    "traffic leaked through the partition"
                );
                self.relays.partition(None);
            }
            Fault::Transfer => {}
        }
    }
}

async fn status(client: &Client) -> StatusResponse {
    client.status(TIMEOUT).await.expect("member should be running")
}

fn id(status: &StatusResponse) -> u64 {
    let header = status.header.as_ref();
    header.expect("response should have a header").member_id
}

fn reports_successor(status: &StatusResponse, old_leader: u64) -> bool {
    status.leader != 0 && status.leader != old_leader
}
