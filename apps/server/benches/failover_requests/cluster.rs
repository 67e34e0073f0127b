//! A cluster of three servers, with fault injection for its leader.

use std::path::Path;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::StatusResponse;
use littleraft_launcher::client::Client;
use littleraft_launcher::{Addresses, Product, Server};

use crate::relay::Relays;

/// The timeout for each step, which is generous enough for a busy host.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A way in which the leader is lost.
#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    Killed,
    Paused,
    CutOff,
    HandingOver,
}

impl Fault {
    pub const ALL: [Self; 4] = [Self::Killed, Self::Paused, Self::CutOff, Self::HandingOver];

    pub fn name(self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::Paused => "paused",
            Self::CutOff => "cut off",
            Self::HandingOver => "handing over",
        }
    }
}

/// A cluster in which every leader is subjected to the same fault.
pub struct TestCluster {
    fault: Fault,
    servers: [Server; 3],
    clients: [Client; 3],
    relays: Relays,
}

impl TestCluster {
    /// Starts the cluster. Relays are used only if the fault requires them, because a relay would
    /// keep accepting connections after its member has been killed, which would distort the
    /// results.
    pub async fn start(product: &Product, fault: Fault, parent: &Path) -> Self {
        let has_relays = fault == Fault::CutOff;
        let group = [(); 3].map(|()| {
            if has_relays {
                Addresses::behind_relay()
            } else {
                Addresses::free()
            }
        });
        let servers = group.map(|own| Server::start(product, own, &group, parent));
        let mut relays = Relays::default();
        if has_relays {
            let pids = servers.each_ref().map(Server::pid);
            for (addresses, pid) in group.into_iter().zip(pids) {
                relays.add(addresses, pid, pids).await;
            }
        }
        Self {
            fault,
            servers,
            clients: group.map(|addresses| Client::new(&addresses.client.to_string())),
            relays,
        }
    }

    /// Returns the clients of the two other members.
    pub fn clients_without(&self, member: usize) -> [Client; 2] {
        [1, 2].map(|step| self.clients[(member + step) % 3].clone())
    }

    /// Waits until all members follow one leader and have applied its log. Returns the leader.
    pub async fn whole(&self) -> usize {
        until("a healthy cluster", async || {
            let mut all = Vec::new();
            for client in &self.clients {
                all.push(client.status(STATUS_TIMEOUT).await.ok()?);
            }
            let leader = all.iter().position(|status| id(status) == status.leader)?;
            let goal = (all[leader].leader, all[leader].raft_index);
            let follows =
                |status: &StatusResponse| (status.leader, status.raft_applied_index) == goal;
            all.iter().all(follows).then_some(leader)
        })
        .await
    }

    /// Injects the fault, and returns the time until a surviving member reports a new leader.
    pub async fn depose(&self, leader: usize) -> Duration {
        let remaining = self.clients_without(leader);
        let old = status(&self.clients[leader]).await;
        assert_eq!(old.leader, id(&old), "the leader changed without a fault");
        let successor = id(&status(&remaining[0]).await);
        let started_at = Instant::now();
        let election = until("a new leader", async || {
            for client in &remaining {
                if names_successor(&status(client).await, id(&old)) {
                    return Some(started_at.elapsed());
                }
            }
            None
        });
        tokio::join!(self.begin_fault(leader, successor), election).1
    }

    async fn begin_fault(&self, leader: usize, successor: u64) {
        match self.fault {
            Fault::Killed => self.servers[leader].kill(),
            Fault::Paused => self.servers[leader].pause(),
            Fault::CutOff => self.relays.cut_off(Some(self.servers[leader].pid())),
            Fault::HandingOver => {
                let moved = self.clients[leader].move_leader(successor).await;
                moved.expect("leadership transfer should succeed");
            }
        }
    }

    /// Repairs the former leader.
    pub async fn repair(&mut self, member: usize) {
        match self.fault {
            Fault::Killed => self.servers[member].restart(),
            Fault::Paused => self.servers[member].resume(),
            Fault::CutOff => {
                let alone = status(&self.clients[member]).await;
                assert!(
                    !names_successor(&alone, id(&alone)),
                    "traffic leaked through the partition"
                );
                self.relays.cut_off(None);
            }
            Fault::HandingOver => {}
        }
    }
}

async fn status(client: &Client) -> StatusResponse {
    client
        .status(TIMEOUT)
        .await
        .expect("member should be running")
}

fn id(status: &StatusResponse) -> u64 {
    let header = status.header.as_ref();
    header.expect("response should have a header").member_id
}

fn names_successor(status: &StatusResponse, old_leader: u64) -> bool {
    status.leader != 0 && status.leader != old_leader
}

async fn until<T>(what: &str, send_request: impl AsyncFn() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(answer) = send_request().await {
            return answer;
        }
        assert!(
            started_at.elapsed() < TIMEOUT,
            "timed out waiting for {what}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
