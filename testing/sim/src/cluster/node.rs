//! The simulator as the host of the library's [`Node`].

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use littleraft::config::BootstrapOptions;
use littleraft::error::{StartError, StorageError};
use littleraft::raw::RawStateMachine;
use littleraft::storage::Storage;
use littleraft_core::{Config, Member, Now, ReplicaId};
use littleraft_engine::event::Observer;
use littleraft_engine::{Engine, EngineConfig, StartingReplica, Workers};
use littleraft_node::{
    Bootstrap, Corruption, Host, Job, MemberFileWriter, Node, NodeInput, PeerReply, Peers,
    Settings, SharedStatus, Step, others_form_majority,
};

use super::any_replica::{AnyReplica, WitnessMachine};
use super::checks::Durable;
use super::disk::SimDisk;
use super::host::time;
use super::peers::SimPeers;
use super::probe::Probe;
use super::replica::{Replica, Setup};
use super::world::World;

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
    /// Takes steps until the engine has started, or else returns the node and its last step.
    #[expect(clippy::result_large_err, reason = "a start is rare")]
    pub(super) fn advance(self, host: &SimHost<'_, '_, M>) -> Result<Started<M>, (Self, Step)> {
        let full = || {
            host.peers
                .world
                .machine(host.peers.id, host.disk)
                .map_err(|error| StorageError::Corrupt(error.to_string().into()))
        };
        let witness = || Ok(WitnessMachine(PhantomData));
        match self {
            Self::Full(node) => host.advance(node, &full, AnyReplica::Full, Self::Full),
            Self::Witness(node) => host.advance(node, &witness, AnyReplica::Witness, Self::Witness),
        }
    }

    pub(super) fn corruption(&self) -> Option<&Corruption> {
        match self {
            Self::Full(node) => node.corruption(),
            Self::Witness(node) => node.corruption(),
        }
    }
}

type Factory<'f, N> = &'f dyn Fn() -> Result<N, StorageError>;

impl<M: RawStateMachine<Response: Debug>> SimHost<'_, '_, M> {
    #[expect(clippy::result_large_err, reason = "a start is rare")]
    fn advance<N: RawStateMachine>(
        &self,
        mut node: Box<Node<N>>,
        factory: Factory<'_, N>,
        started: fn(Box<Replica<N>>) -> AnyReplica<M>,
        waiting: fn(Box<Node<N>>) -> AnyNode<M>,
    ) -> Result<Started<M>, (AnyNode<M>, Step)> {
        let mut host = TypedHost(self, factory, None);
        let mut step = Step::Continue;
        while matches!(step, Step::Continue) {
            step = node.step(&mut host);
        }
        let Some((workers, writer)) = host.2.take() else {
            return Err((waiting(node), step));
        };
        let replica = Replica::new(*node, workers, host.setup(), host.now());
        Ok((started(Box::new(replica)), writer))
    }
}

/// A host with the factory of a state machine, and the workers of the engine once it has started.
struct TypedHost<'h, 'w, 'a, M: RawStateMachine<Response: Debug>, N: RawStateMachine>(
    &'h SimHost<'w, 'a, M>,
    Factory<'h, N>,
    Option<(Workers<N>, Option<MemberFileWriter>)>,
);

impl<M: RawStateMachine<Response: Debug>, N: RawStateMachine> TypedHost<'_, '_, '_, M, N> {
    fn setup(&self) -> &Setup {
        &self.0.peers.world.hosts[&self.0.peers.id].setup
    }
}

impl<M: RawStateMachine<Response: Debug>, N: RawStateMachine> Host<N>
    for TypedHost<'_, '_, '_, M, N>
{
    fn create_machine(&mut self) -> Result<N, StorageError> {
        self.1()
    }

    fn storage(&mut self) -> Box<dyn Storage> {
        self.setup().storage(self.0.disk, self.0.durable)
    }

    fn probe(&self, to: &BTreeSet<String>, _: Duration) -> Result<Vec<PeerReply>, StartError> {
        Ok(self.0.peers.world.probe(self.0.peers.id, to))
    }

    /// The simulated operator has already added the member, and provides the cluster id.
    fn join(&self) -> Result<u64, StartError> {
        Ok(self.setup().bootstrap.cluster)
    }

    fn peers(&self) -> impl Peers {
        &self.0.peers
    }

    fn create_engine(
        &mut self,
        replica: StartingReplica,
        machine: N,
        config: Config,
    ) -> Result<(Engine<N>, Workers<N>), StartError> {
        let (world, seed, setup, now) = (self.0.peers.world, self.0.seed, self.setup(), self.now());
        let config = Config {
            timing: world.timing,
            leases: world.leases,
            seed,
            ..world.environment.limit(config)
        };
        let random = (seed >> 32) as u32;
        let engine = EngineConfig {
            random,
            ..setup.engine
        };
        replica.begin(machine, config, engine, setup.applier, now)
    }

    fn start_workers(
        &mut self,
        workers: Workers<N>,
        member_file: Option<MemberFileWriter>,
    ) -> Result<(), StartError> {
        self.2 = Some((workers, member_file));
        Ok(())
    }

    fn new_directory_id(&self) -> u64 {
        self.setup().bootstrap.directory_id
    }

    fn now(&self) -> Now {
        let SimPeers { world, id, .. } = self.0.peers;
        time(world.now, &world.hosts[&id])
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn new_node(&self, id: u64, disk: &SimDisk) -> AnyNode<M> {
        let (bootstrap, repairer) = (self.plan_bootstrap(id), self.healing_on(id, disk));
        let observer = Observer::new(ReplicaId(id), Vec::new());
        let status = SharedStatus::new(ReplicaId(id), self.timing, observer, repairer.is_some());
        let status = Arc::new(status);
        if self.hosts[&id].setup.is_witness {
            AnyNode::Witness(Box::new(Node::new(bootstrap, repairer, status)))
        } else {
            AnyNode::Full(Box::new(Node::new(bootstrap, repairer, status)))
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
        let address = self.network.address_of(id);
        let mut members = setup.bootstrap.initial_members.clone();
        members.retain(|member| member.id.0 != id);
        members.push(Member::voter(id, address.clone()));
        Bootstrap {
            members,
            is_idle: false,
            imports: false,
            wait_for_members: BootstrapOptions::default().wait_for_members,
            advertised: self.has_addresses().then(|| address.clone()),
            settings: Settings {
                id: setup.bootstrap.replica,
                address,
                token: TOKEN.into(),
                initial_members,
            },
            addresses: peers
                .into_iter()
                .map(|it| self.network.address_of(it))
                .collect(),
            is_self_healing: setup.heals,
            waits_for_all: setup.waits_for_all,
            check: None,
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

    /// Runs a job of a running node, which takes no simulated time.
    pub(super) fn run_job(&mut self, id: u64, job: Job) {
        let is_complete = match job {
            _ if self.hosts[&id].running.is_none() => return,
            Job::RecordMembers => self.record_members(id),
            Job::CheckCluster => self.check_cluster(id),
            Job::AwaitMajority => self.await_majority(id),
            Job::PauseSnapshot => {
                self.host(id)
                    .running
                    .iter_mut()
                    .for_each(AnyReplica::pause_snapshot);
                true
            }
        };
        self.give(id, NodeInput::Finished(job, is_complete));
    }

    fn record_members(&mut self, id: u64) -> bool {
        let now = Duration::from_nanos(time(self.now, &self.hosts[&id]).wall);
        let host = self.host(id);
        let (running, writer) = (host.running.as_ref(), host.member_file.as_mut());
        let is_complete = running
            .zip(writer)
            .is_none_or(|(it, writer)| writer.record(it.status(), now));
        self.check_old_data(id);
        is_complete
    }

    fn await_majority(&mut self, id: u64) -> bool {
        let status = self.hosts[&id]
            .running
            .as_ref()
            .map(|running| running.status().get());
        let is_ready = status.is_some_and(|own| others_form_majority(&own, &&self.peers_of(id)));
        if is_ready {
            self.reach("unreadable old data led to a repair");
        }
        is_ready
    }

    fn check_cluster(&mut self, id: u64) -> bool {
        let host = &self.hosts[&id];
        let (Some(running), Some(writer)) = (&host.running, &host.member_file) else {
            return true;
        };
        let (status, bootstrap) = (running.status().get(), self.plan_bootstrap(id));
        if let Some(input) = bootstrap.check_cluster(writer, &status, |to| self.probe(id, to)) {
            if let NodeInput::Engine(_) = input {
                self.reach("duplicate of a restored cluster stopped");
            }
            self.give(id, input);
        }
        status.last_index > 0
    }
}
