//! A cluster of five servers and the network between them. Each server occupies a slot. When a
//! server is replaced, the new server takes over its slot.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use littleraft_launcher::client::Client;
use littleraft_test_support::eventually_async;
use tokio::task::JoinHandle;
use tonic::Status;

use crate::common::free_port;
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
    folder: PathBuf,
    /// The number of servers created so far.
    named: usize,
}

impl Cluster {
    /// Starts five servers. The one in slot `witness`, if any, is a witness.
    pub async fn start(
        folder: &Path,
        journal: Arc<Journal>,
        rng: Rng,
        witness: Option<usize>,
    ) -> Self {
        let mut network = Network::new(rng);
        let mut addresses = Vec::new();
        for place in 0..COUNT {
            addresses.push(address(place, free_port(), &mut network));
        }
        let entries: Vec<String> = addresses.iter().map(Address::entry).collect();
        let initial_members = entries.join(",");
        let witness = witness.map(|place| addresses[place].name.clone());
        let witness = witness.as_deref();
        let member = |address| Member::new(address, folder, &initial_members, "new", witness);
        let mut members: Vec<Member> = addresses.into_iter().map(member).collect();
        members[..SMALL_DISKS].iter_mut().for_each(Member::mount);
        members.iter_mut().for_each(Member::start);
        let mut cluster = Self {
            journal,
            members,
            network,
            folder: folder.into(),
            named: COUNT,
        };
        cluster.learn_ids().await;
        cluster
    }

    async fn learn_ids(&mut self) {
        for place in 0..COUNT {
            let peer = self.members[place].address.peer();
            let id = eventually_async(async || match self.speaker(place).member_at(&peer).await {
                Ok(Some(member)) => Ok(member.id),
                _ => Err("the cluster did not start"),
            })
            .await;
            self.members[place].id = id;
        }
    }

    pub fn client(&self, place: usize) -> Client {
        Client::new(&format!("127.0.0.1:{}", self.members[place].address.client))
    }

    pub fn clients(&self) -> Vec<Client> {
        (0..COUNT).map(|place| self.client(place)).collect()
    }

    /// Returns clients for all members that are not witnesses.
    pub fn readers(&self) -> Vec<Client> {
        let places = (0..COUNT).filter(|place| !self.members[*place].is_witness);
        places.map(|place| self.client(place)).collect()
    }

    /// Returns a client that can list the members. The client connects to the server in slot
    /// `place`, unless that server is a witness, in which case it connects to another member.
    fn speaker(&self, place: usize) -> Client {
        if self.members[place].is_witness {
            self.readers().swap_remove(0)
        } else {
            self.client(place)
        }
    }

    pub fn name(&self, place: usize) -> &str {
        &self.members[place].address.name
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
                let [from, to] = [from, to].map(|place| self.members[place].address.public);
                self.network.change(from, to, &change);
            }
        }
    }

    pub fn mend_network(&self) {
        self.network.mend();
    }

    pub fn mend_network_after(&self, time: Duration) -> JoinHandle<()> {
        self.network.mend_after(time)
    }

    /// Clears all faults and restarts the servers that are down.
    pub fn mend(&mut self) -> Result<(), String> {
        self.mend_network();
        for member in &mut self.members {
            if let Some(disk) = &member.disk {
                disk.empty();
            }
            member.lift_limit();
            if member.is_paused() {
                member.resume();
            }
            member.quick_disk();
        }
        self.start_all()
    }

    /// Restarts the servers that are down. Fails if one of them exited unexpectedly.
    pub fn start_all(&mut self) -> Result<(), String> {
        for place in 0..COUNT {
            self.check_member_alive(place)?;
            if !self.members[place].runs() {
                self.members[place].start();
            }
        }
        Ok(())
    }

    /// Fails if a server exited unexpectedly.
    pub fn check_alive(&mut self) -> Result<(), String> {
        (0..COUNT).try_for_each(|place| self.check_member_alive(place))
    }

    fn check_member_alive(&mut self, place: usize) -> Result<(), String> {
        match self.members[place].ended() {
            Some(Ok(status)) => {
                let name = self.name(place);
                self.journal.note(format!("{name} exited, {status}"));
                Ok(())
            }
            Some(Err(reason)) => Err(reason),
            None => Ok(()),
        }
    }

    /// Waits until every server serves requests.
    pub async fn all_serve(&mut self) -> Result<(), String> {
        let started_at = Instant::now();
        for place in 0..COUNT {
            loop {
                let Err(status) = self.serves(place).await else {
                    break;
                };
                self.start_all()?;
                if started_at.elapsed() > RECOVERY_TIMEOUT {
                    let name = self.name(place);
                    return Err(format!(
                        "{name} is still unavailable after all faults were cleared: {status}"
                    ));
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    async fn serves(&self, place: usize) -> Result<(), Status> {
        let client = self.client(place);
        if self.members[place].is_witness {
            client.status(STATUS_TIMEOUT).await.map(drop)
        } else {
            client.get("any", STATUS_TIMEOUT).await.map(drop)
        }
    }

    /// Replaces the server in slot `place` with one that has a new name and an empty disk.
    pub async fn replace(&mut self, place: usize, by_witness: bool) -> Result<(), String> {
        let old = self.members[place].id;
        self.members[place].expect_exit();
        let gone = self.with_client(place, |client| async move {
            client.remove_member(old).await.map(drop)
        });
        gone.await?;
        self.members[place].kill();
        let client = self.members[place].address.client;
        let address = address(self.named, client, &mut self.network);
        self.named += 1;
        let peer = address.peer();
        let added = self.with_client(place, |client| {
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
        let listed = self.with_client(place, |client| {
            let peer = peer.clone();
            async move { client.member_at(&peer).await }
        });
        let id = listed.await?.ok_or("the added member is not listed")?.id;
        let others = (0..COUNT).filter(|other| *other != place);
        let mut entries: Vec<String> = others
            .map(|other| self.members[other].address.entry())
            .collect();
        entries.push(address.entry());
        let name = address.name.clone();
        let cluster = entries.join(",");
        let witness = by_witness.then_some(&name[..]);
        let mut member = Member::new(address, &self.folder, &cluster, "existing", witness);
        member.id = id;
        if place < SMALL_DISKS {
            member.mount();
        }
        member.start();
        self.members[place] = member;
        Ok(())
    }

    /// Waits until the server in slot `place` is a voter.
    pub async fn votes(&mut self, place: usize) -> Result<(), String> {
        let peer = self.members[place].address.peer();
        let started_at = Instant::now();
        loop {
            self.check_alive()?;
            let listed = self.speaker(place).member_at(&peer).await;
            if matches!(&listed, Ok(Some(member)) if !member.is_learner) {
                return Ok(());
            }
            if started_at.elapsed() > RECOVERY_TIMEOUT {
                let name = self.name(place);
                return Err(format!(
                    "{name} joined but did not become a voter: {listed:?}"
                ));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends a request to each server in turn until the request succeeds, skipping the server in
    /// slot `place`.
    async fn with_client<T, Reply>(
        &self,
        place: usize,
        send_request: impl Fn(Client) -> Reply,
    ) -> Result<T, String>
    where
        Reply: Future<Output = Result<T, Status>>,
    {
        let started_at = Instant::now();
        let others: Vec<usize> = (0..COUNT).filter(|other| *other != place).collect();
        for other in others.iter().cycle() {
            match send_request(self.client(*other)).await {
                Ok(answer) => return Ok(answer),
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
    let private = free_port();
    Address {
        name: format!("s{number}"),
        client,
        public: network.lead(private).expect("proxy should start"),
        private,
    }
}
