//! The simulator as the host of the library's [`Node`].

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::time::Duration;

use little_raft::error::{StartError, StorageError};
use little_raft::internals::{
    Bootstrap, ClusterCheck, Corruption, Host, MemberFileWriter, Node, OwnView, PeerReply, Peers,
    Settings, Step,
};
use little_raft::raw::RawStateMachine;
use little_raft::storage::Storage;
use little_raft_core::{Config, Input, Member, Membership, Now};
use little_raft_engine::EngineInput;

use super::any_replica::{AnyReplica, WitnessMachine};
use super::checks::Durable;
use super::disk::SimDisk;
use super::peers::SimPeers;
use super::probe::Probe;
use super::replica::Replica;
use super::world::{SimEvent, World, time};
use crate::clock::SECOND;

/// The cluster token of all simulated replicas.
pub(super) const TOKEN: &str = "simulated";

pub(super) enum AnyNode<M: RawStateMachine<Response: Debug>> {
    Full(Box<Node<Probe<M>>>),
    Witness(Box<Node<WitnessMachine<M>>>),
}

/// A replica that has started, and the writer of its member file.
pub(super) type Started<M> = (AnyReplica<M>, Option<MemberFileWriter>);

/// A replica's view of the world during one step. The disk may be a clone of its own.
pub(super) struct SimHost<'w, 'a, M: RawStateMachine<Response: Debug>> {
    pub(super) peers: SimPeers<'w, 'a, M>,
    pub(super) disk: &'w SimDisk,
    pub(super) durable: &'w Durable,
    pub(super) seed: u64,
}

impl<M: RawStateMachine<Response: Debug>> AnyNode<M> {
    /// Takes steps until one has an outcome, and starts the engine if the storage is open.
    pub(super) fn advance(&mut self, host: &SimHost<'_, '_, M>) -> Step<Started<M>> {
        let full = || {
            host.peers
                .world
                .machine(host.peers.id, host.disk)
                .map_err(|error| StorageError::Corrupt(error.to_string().into()))
        };
        let witness = || Ok(WitnessMachine(PhantomData));
        match self {
            Self::Full(node) => host.advance(node, &full, AnyReplica::Full),
            Self::Witness(node) => host.advance(node, &witness, AnyReplica::Witness),
        }
    }

    pub(super) fn repair(&mut self, corruption: Corruption) {
        match self {
            Self::Full(node) => node.repair(corruption),
            Self::Witness(node) => node.repair(corruption),
        }
    }

    pub(super) fn corruption(&self) -> Option<&Corruption> {
        match self {
            Self::Full(node) => node.corruption(),
            Self::Witness(node) => node.corruption(),
        }
    }

    pub(super) fn is_fetching(&self) -> bool {
        matches!(self, Self::Full(node) if node.is_fetching())
    }
}

type Factory<'f, N> = &'f dyn Fn() -> Result<N, StorageError>;

impl<M: RawStateMachine<Response: Debug>> SimHost<'_, '_, M> {
    fn advance<N: RawStateMachine>(
        &self,
        node: &mut Node<N>,
        factory: Factory<'_, N>,
        wrap: fn(Box<Replica<N>>) -> AnyReplica<M>,
    ) -> Step<Started<M>> {
        let (world, mut host) = (self.peers.world, WithFactory(self, factory));
        let mut step = Step::Continue;
        while matches!(step, Step::Continue) {
            step = node.step(&mut host);
        }
        step.and_then(|mut opened| {
            opened.config = Config {
                timing: world.timing,
                leases: world.leases,
                seed: self.seed,
                ..world.environment.limit(opened.config)
            };
            let (setup, writer) = (
                &world.hosts[&self.peers.id].setup,
                opened.member_file.take(),
            );
            let is_recovered = opened.is_recovered;
            let mut replica = Replica::start(self.disk, setup, *opened, host.now())?;
            let (id, address) = (self.peers.id, world.network.address_of(self.peers.id));
            let mut members = setup.bootstrap.initial_members.clone();
            members.retain(|member| !is_recovered && member.id.0 != id);
            members.push(Member::voter(id, address.clone()));
            let own = world.has_addresses().then_some(address);
            replica
                .engine
                .configure_addresses(host.now(), own, &members);
            Ok((wrap(Box::new(replica)), writer))
        })
    }
}

struct WithFactory<'h, 'w, 'a, M: RawStateMachine<Response: Debug>, N>(
    &'h SimHost<'w, 'a, M>,
    Factory<'h, N>,
);

impl<M: RawStateMachine<Response: Debug>, N> WithFactory<'_, '_, '_, M, N> {
    fn host(&self) -> &super::world::Host<M> {
        &self.0.peers.world.hosts[&self.0.peers.id]
    }
}

impl<M: RawStateMachine<Response: Debug>, N> Host<N> for WithFactory<'_, '_, '_, M, N> {
    fn create_machine(&mut self) -> Result<N, StorageError> {
        self.1()
    }

    fn storage(&mut self) -> Box<dyn Storage> {
        self.host().setup.storage(self.0.disk, self.0.durable)
    }

    fn probe(&self, to: &BTreeSet<String>, _: Duration) -> Result<Vec<PeerReply>, StartError> {
        Ok(self.0.peers.world.probe(self.0.peers.id, to))
    }

    /// The simulated operator has already added the member, and provides the cluster id.
    fn join(&self) -> Result<u64, StartError> {
        Ok(self.host().setup.bootstrap.cluster)
    }

    fn peers(&self) -> impl Peers {
        &self.0.peers
    }

    fn new_directory_id(&self) -> u64 {
        self.host().setup.bootstrap.directory_id
    }

    fn now(&self) -> Now {
        time(self.0.peers.world.now, self.host())
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn new_node(&self, id: u64, disk: &SimDisk) -> AnyNode<M> {
        let (bootstrap, healing) = (self.plan_bootstrap(id), self.healing_on(id, disk));
        if self.hosts[&id].setup.is_witness {
            AnyNode::Witness(Box::new(Node::new(bootstrap, healing)))
        } else {
            AnyNode::Full(Box::new(Node::new(bootstrap, healing)))
        }
    }

    /// A replica that joins is configured with the addresses of those that existed before it.
    fn plan_bootstrap(&self, id: u64) -> Bootstrap {
        let (host, setup) = (&self.hosts[&id], &self.hosts[&id].setup);
        let initial_members =
            Some(setup.bootstrap.initial_members.clone()).filter(|it| !it.is_empty());
        let mut peers: Vec<u64> = match &initial_members {
            Some(members) => members.iter().map(|member| member.id.0).collect(),
            None => (1..id).collect(),
        };
        peers.retain(|peer| *peer != id);
        Bootstrap {
            settings: Settings {
                id: setup.bootstrap.replica,
                address: self.network.address_of(id),
                token: TOKEN.into(),
                initial_members,
            },
            addresses: peers
                .into_iter()
                .map(|it| self.network.address_of(it))
                .collect(),
            is_self_healing: setup.heals,
            waits_for_all: setup.waits_for_all,
            foreign_peers: host.foreign_peers.clone(),
        }
    }

    /// Queries the replicas at these addresses. The operator lets a replica join only its cluster.
    fn probe(&self, id: u64, addresses: &BTreeSet<String>) -> Vec<PeerReply> {
        let own = &self.hosts[&id].setup.bootstrap;
        self.hosts
            .keys()
            .filter(|peer| **peer != id && addresses.contains(&self.network.address_of(**peer)))
            .filter_map(|peer| Some(self.reachable(id, *peer)?.peer_info()))
            .filter(|reply| !own.initial_members.is_empty() || reply.cluster == own.cluster)
            .collect()
    }

    pub(super) fn check_cluster(&mut self, id: u64, start: u64) {
        let host = &self.hosts[&id];
        let running = host.running.as_ref().filter(|_| host.start == start);
        let (Some(raft), Some((writer, _))) = (running.map(AnyReplica::raft), &host.member_file)
        else {
            return;
        };
        let view = || OwnView {
            members: Membership {
                instance: raft.instance(),
                ..raft.membership().clone()
            },
            is_unused: raft.last().index == 0 && raft.leader().is_none(),
        };
        match self
            .plan_bootstrap(id)
            .check_cluster(writer, view, |to| self.probe(id, to))
        {
            ClusterCheck::Passed => {}
            ClusterCheck::WrongCluster => return self.begin_repair(id, Corruption::WrongCluster),
            ClusterCheck::Duplicate(peer) => {
                self.reach("duplicate of a restored cluster stopped");
                self.give(id, EngineInput::Raft(Input::FoundOriginal(peer)));
            }
        }
        self.at(SECOND, SimEvent::CheckCluster { id, start });
    }
}
