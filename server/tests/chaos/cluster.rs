//! A cluster of five servers and the network between them. Each server occupies a slot. When a
//! server is replaced, the new server takes over its slot.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use littleraft_launcher::client::Client;
use littleraft_test_support::{eventually_async, free_address};
use tokio::task::JoinHandle;
use tonic::Status;

use crate::journal::Journal;
use crate::link::Link;
use crate::member::{Address, Member};
use crate::network::Network;

pub const COUNT: usize = 5;
/// The number of slots with a small disk that can be filled.
const SMALL_DISKS: usize = 2;
/// The timeout for an operation after all faults have been cleared.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Cluster {
    pub journal: Arc<Journal>,
    /// The servers by slot. A slot keeps its client port when its server is replaced.
    pub members: Vec<Member>,
    network: Network,
    dir: PathBuf,
    /// The number of servers created so far.
    created: usize,
}

impl Cluster {
    /// Starts five servers. The one in slot `witness`, if any, is a witness.
    pub async fn start(
        dir: &Path,
        journal: Arc<Journal>,
        rng: Rng,
        witness: Option<usize>,
    ) -> Self {
        let mut network = Network::new(rng);
        let mut addresses = Vec::new();
        for slot in 0..COUNT {
            addresses.push(address(slot, free_address().port(), &mut network));
        }
        let entries: Vec<String> = addresses.iter().map(Address::entry).collect();
        let initial_members = entries.join(",");
        let witness = witness.map(|slot| addresses[slot].name.clone());
        let witness = witness.as_deref();
        let member = |address| Member::new(address, dir, &initial_members, "new", witness);
        let mut members: Vec<Member> = addresses.into_iter().map(member).collect();
        members[..SMALL_DISKS].iter_mut().for_each(Member::mount);
        members.iter_mut().for_each(Member::start);
        let mut cluster = Self { journal, members, network, dir: dir.into(), created: COUNT };
        cluster.learn_ids().await;
        cluster
    }

    async fn learn_ids(&mut self) {
        for slot in 0..COUNT {
            let peer = self.members[slot].address.peer();
            let id = eventually_async(async || {
                match self.client_for_members(slot).member_at(&peer).await {
                    Ok(Some(member)) => Ok(member.id),
                    _ => Err("the cluster did not start"),
                }
            })
            .await;
            self.members[slot].id = id;
        }
    }

    pub fn client(&self, slot: usize) -> Client {
        Client::new(&format!("127.0.0.1:{}", self.members[slot].address.client))
    }

    pub fn clients(&self) -> Vec<Client> {
        (0..COUNT).map(|slot| self.client(slot)).collect()
    }

    /// Returns clients for all members that are not witnesses.
    pub fn readers(&self) -> Vec<Client> {
        let slots = (0..COUNT).filter(|slot| !self.members[*slot].is_witness);
        slots.map(|slot| self.client(slot)).collect()
    }

    /// Returns a client that can list the members. The client connects to the server in slot
    /// `slot`, unless that server is a witness, in which case it connects to another member.
    fn client_for_members(&self, slot: usize) -> Client {
        if self.members[slot].is_witness {
            self.readers().swap_remove(0)
        } else {
            self.client(slot)
        }
    }

    pub fn name(&self, slot: usize) -> &str {
        &self.members[slot].address.name
    }

    /// Returns the slot of the leader in the highest term that any server reports.
    pub async fn leader(&self) -> Option<usize> {
        let mut newest = None;
        for client in self.clients() {
            if let Ok(status) = client.status(STATUS_TIMEOUT).await
                && status.leader != 0
            {
                newest = newest.max(Some((status.raft_term, status.leader)));
            }
        }
        let (_, leader) = newest?;
        self.members.iter().position(|member| member.id == leader)
    }

    /// Changes the links from each server in `from` to each server in `to`.
    pub fn change_links(&self, from: &[usize], to: &[usize], change: impl Fn(&mut Link)) {
        for &from in from {
            for &to in to.iter().filter(|to| **to != from) {
                let [from, to] = [from, to].map(|slot| self.members[slot].address.public);
                self.network.change(from, to, &change);
            }
        }
    }

    pub fn heal_network(&self) {
        self.network.heal();
    }

    pub fn heal_network_after(&self, time: Duration) -> JoinHandle<()> {
        self.network.heal_after(time)
    }

    /// Clears all faults and restarts the servers that are down.
    pub fn heal(&mut self) -> Result<(), String> {
        self.heal_network();
        for member in &mut self.members {
            if let Some(disk) = &member.disk {
                disk.empty();
            }
            member.lift_limit();
            if member.is_paused() {
                member.resume();
            }
            member.restore_disk_speed();
        }
        self.start_all()
    }

    /// Restarts the servers that are down. Fails if one of them exited unexpectedly.
    pub fn start_all(&mut self) -> Result<(), String> {
        for slot in 0..COUNT {
            self.check_member_alive(slot)?;
            if !self.members[slot].is_running() {
                self.members[slot].start();
            }
        }
        Ok(())
    }

    /// Fails if a server exited unexpectedly.
    pub fn check_alive(&mut self) -> Result<(), String> {
        (0..COUNT).try_for_each(|slot| self.check_member_alive(slot))
    }

    fn check_member_alive(&mut self, slot: usize) -> Result<(), String> {
        match self.members[slot].exit_status() {
            Some(Ok(status)) => {
                let name = self.name(slot);
                self.journal.record(format!("{name} exited, {status}"));
                Ok(())
            }
            Some(Err(reason)) => Err(reason),
            None => Ok(()),
        }
    }

    /// Waits until every server serves requests.
    pub async fn wait_until_all_serve(&mut self) -> Result<(), String> {
        let started_at = Instant::now();
        for slot in 0..COUNT {
            loop {
                let Err(status) = self.check_serves(slot).await else {
                    break;
                };
                self.start_all()?;
                if started_at.elapsed() > RECOVERY_TIMEOUT {
                    let name = self.name(slot);
                    return Err(format!(
                        "{name} is still unavailable after all faults were cleared: {status}"
                    ));
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    async fn check_serves(&self, slot: usize) -> Result<(), Status> {
        let client = self.client(slot);
        if self.members[slot].is_witness {
            client.status(STATUS_TIMEOUT).await.map(drop)
        } else {
            client.get("any", STATUS_TIMEOUT).await.map(drop)
        }
    }

    /// Replaces the server in `slot` with one that has a new name and an empty disk.
    pub async fn replace(&mut self, slot: usize, by_witness: bool) -> Result<(), String> {
        let old = self.members[slot].id;
        self.members[slot].expect_exit();
        let removed = self
            .with_client(slot, |client| async move { client.remove_member(old).await.map(drop) });
        removed.await?;
        self.members[slot].kill();
        let client = self.members[slot].address.client;
        let address = address(self.created, client, &mut self.network);
        self.created += 1;
        let peer = address.peer();
        let added = self.with_client(slot, |client| {
            let name = address.name.clone();
            let peer = peer.clone();
            async move {
                if by_witness {
                    client.add_witness(&name, &peer).await
                } else {
                    client.add_member(&peer).await
                }
            }
        });
        added.await?;
        let listed = self.with_client(slot, |client| {
            let peer = peer.clone();
            async move { client.member_at(&peer).await }
        });
        let id = listed.await?.ok_or("the added member is not listed")?.id;
        let others = (0..COUNT).filter(|other| *other != slot);
        let mut entries: Vec<String> =
            others.map(|other| self.members[other].address.entry()).collect();
        entries.push(address.entry());
        let name = address.name.clone();
        let cluster = entries.join(",");
        let witness = by_witness.then_some(&name[..]);
        let mut member = Member::new(address, &self.dir, &cluster, "existing", witness);
        member.id = id;
        if slot < SMALL_DISKS {
            member.mount();
        }
        member.start();
        self.members[slot] = member;
        Ok(())
    }

    /// Waits until the server in `slot` is a voter.
    pub async fn wait_until_voter(&mut self, slot: usize) -> Result<(), String> {
        let peer = self.members[slot].address.peer();
        let started_at = Instant::now();
        loop {
            self.check_alive()?;
            let listed = self.client_for_members(slot).member_at(&peer).await;
            if matches!(&listed, Ok(Some(member)) if !member.is_learner) {
                return Ok(());
            }
            if started_at.elapsed() > RECOVERY_TIMEOUT {
                let name = self.name(slot);
                return Err(format!("{name} joined but did not become a voter: {listed:?}"));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends a request to each server in turn until the request succeeds, skipping the server in
    /// `slot`.
    async fn with_client<T, Reply>(
        &self,
        slot: usize,
        send_request: impl Fn(Client) -> Reply,
    ) -> Result<T, String>
    where
        Reply: Future<Output = Result<T, Status>>,
    {
        let started_at = Instant::now();
        let others: Vec<usize> = (0..COUNT).filter(|other| *other != slot).collect();
        for other in others.iter().cycle() {
            match send_request(self.client(*other)).await {
                Ok(response) => return Ok(response),
                Err(status) if started_at.elapsed() > RECOVERY_TIMEOUT => {
                    return Err(format!("membership change failed: {status}"));
                }
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
        unreachable!("the cycle is not empty")
    }
}

fn address(number: usize, client: u16, network: &mut Network) -> Address {
    let private = free_address().port();
    Address {
        name: format!("s{number}"),
        client,
        public: network.start_proxy(private).expect("proxy should start"),
        private,
    }
}
