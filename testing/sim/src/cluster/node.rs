//! The simulator as the host of the library's [`Node`].

use std::fmt::Debug;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use littleraft::error::{StartError, StorageError};
use littleraft::internal::{Host, MemberFileWriter, Node, SharedStatus, Step, StopMarker};
use littleraft::raw::RawStateMachine;
use littleraft_core::{Config, Member, Message, Now, ReplicaId, SnapshotMeta};
use littleraft_engine::event::Observer;
use littleraft_engine::join::{Mode, Settings};
use littleraft_engine::storage::Storage;
use littleraft_engine::{
    Corruption, Engine, EngineConfig, EngineInput, StartingReplica, Workers, persisted_meta,
};

use super::any_replica::{AnyReplica, WitnessMachine, for_witness};
use super::disk::LOG_DIR;
use super::host::time;
use super::probe::Probe;
use super::replica::{Replica, Setup};
use super::world::World;
use crate::random::Random;

/// The cluster token of all simulated replicas.
pub(super) const TOKEN: &str = "simulated";

pub(super) enum AnyNode<M: RawStateMachine<Response: Debug>> {
    Full(Box<Node<Probe<M>>>),
    Witness(Box<Node<WitnessMachine<M>>>),
}

/// The state of a node after some steps.
#[expect(clippy::large_enum_variant, reason = "it is only returned")]
pub(super) enum Advanced<M: RawStateMachine<Response: Debug>> {
    Started(AnyReplica<M>, Option<MemberFileWriter>),
    /// The node has no engine. The second field is its last step.
    NotStarted(AnyNode<M>, Step),
}

/// A replica's view of the world while its node takes steps.
pub(super) struct SimHost<'w, 'a, M: RawStateMachine<Response: Debug>> {
    pub(super) world: &'w World<'a, M>,
    pub(super) id: u64,
    pub(super) random: Random,
    /// The messages that the node has sent, each with its address.
    pub(super) outbox: Vec<(String, Message)>,
}

impl<M: RawStateMachine<Response: Debug>> AnyNode<M> {
    /// Takes steps for as long as the next one can follow immediately.
    pub(super) fn advance(
        self,
        host: &mut SimHost<'_, '_, M>,
        input: Option<EngineInput<Probe<M>>>,
    ) -> Advanced<M> {
        let (world, id) = (host.world, host.id);
        let full = || {
            let machine = world.machine(id);
            machine.map_err(|error| StorageError::Corrupt(error.to_string().into()))
        };
        let witness = || Ok(WitnessMachine(PhantomData));
        match self {
            Self::Full(node) => host.advance(node, input, &full, AnyReplica::Full, Self::Full),
            Self::Witness(node) => {
                let input = input.and_then(for_witness);
                host.advance(node, input, &witness, AnyReplica::Witness, Self::Witness)
            }
        }
    }

    pub(super) fn corruption(&self) -> Option<&Corruption> {
        match self {
            Self::Full(node) => node.corruption(),
            Self::Witness(node) => node.corruption(),
        }
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        match self {
            Self::Full(node) => node.deadline(),
            Self::Witness(node) => node.deadline(),
        }
    }

    /// Returns the cluster of a joining replica's durable state, if it has one.
    pub(super) fn cluster_of_state(&self) -> Option<u64> {
        let Self::Full(node) = self else {
            return None;
        };
        let (state, _) = persisted_meta(node.machine()?, &SnapshotMeta::default()).ok()?;
        (state.position.index > 0).then_some(state.membership.cluster)
    }
}

type Factory<'f, N> = &'f dyn Fn() -> Result<N, StorageError>;

impl<M: RawStateMachine<Response: Debug>> SimHost<'_, '_, M> {
    fn advance<N: RawStateMachine>(
        &mut self,
        mut node: Box<Node<N>>,
        input: Option<EngineInput<N>>,
        factory: Factory<'_, N>,
        started: fn(Box<Replica<N>>) -> AnyReplica<M>,
        waiting: fn(Box<Node<N>>) -> AnyNode<M>,
    ) -> Advanced<M> {
        let mut host = TypedHost(self, factory, None);
        let mut step = node.step(&mut host, input);
        while matches!(step, Step::Continue) {
            step = node.step(&mut host, None);
        }
        let Some((workers, writer)) = host.2.take() else {
            return Advanced::NotStarted(waiting(node), step);
        };
        let replica = Replica::new(*node, workers, host.setup(), host.now());
        Advanced::Started(started(Box::new(replica)), writer)
    }
}

/// A host with the factory of a state machine, and the workers of the engine once it has started.
struct TypedHost<'h, 'w, 'a, M: RawStateMachine<Response: Debug>, N: RawStateMachine>(
    &'h mut SimHost<'w, 'a, M>,
    Factory<'h, N>,
    Option<(Workers<N>, Option<MemberFileWriter>)>,
);

impl<M: RawStateMachine<Response: Debug>, N: RawStateMachine> TypedHost<'_, '_, '_, M, N> {
    fn setup(&self) -> &Setup {
        &self.0.world.hosts[&self.0.id].setup
    }
}

impl<M: RawStateMachine<Response: Debug>, N: RawStateMachine> Host<N>
    for TypedHost<'_, '_, '_, M, N>
{
    fn create_machine(&mut self) -> Result<N, StorageError> {
        self.1()
    }

    fn storage(&mut self) -> Box<dyn Storage> {
        let host = &self.0.world.hosts[&self.0.id];
        host.setup.storage(&host.disk, &host.durable)
    }

    fn send(&mut self, address: &str, message: Box<Message>) {
        self.0.outbox.push((address.into(), *message));
    }

    fn create_engine(
        &mut self,
        replica: StartingReplica,
        machine: N,
        config: Config,
    ) -> Result<(Engine<N>, Workers<N>), StartError> {
        let seed = self.0.random.next();
        let (world, setup, now) = (self.0.world, self.setup(), self.now());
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

    fn random(&mut self) -> u64 {
        self.0.random.next() | 1
    }

    fn now(&self) -> Now {
        let SimHost { world, id, .. } = *self.0;
        time(world.now, &world.hosts[&id])
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn new_node(&self, id: u64) -> AnyNode<M> {
        let (settings, repairer) = (self.settings(id), self.repairer(id));
        let observer = Observer::new(ReplicaId(id), Vec::new());
        let status = SharedStatus::new(ReplicaId(id), self.timing, observer, repairer.is_some());
        let status = Arc::new(status);
        let marker = self.stop_marker(id);
        if self.hosts[&id].setup.is_witness {
            AnyNode::Witness(Box::new(Node::new(settings, repairer, marker, status)))
        } else {
            AnyNode::Full(Box::new(Node::new(settings, repairer, marker, status)))
        }
    }

    pub(super) fn stop_marker(&self, id: u64) -> StopMarker {
        StopMarker {
            disk: Arc::new(self.hosts[&id].disk.clone()),
            dir: LOG_DIR.into(),
        }
    }

    pub(super) fn settings(&self, id: u64) -> Settings {
        let (setup, address) = (&self.hosts[&id].setup, self.network.address_of(id));
        let mut members: Vec<Member> = match setup.mode {
            Mode::Bootstrap => self.initial_members.clone(),
            Mode::Join | Mode::Idle => Vec::new(),
        };
        if let Some(own) = members.iter_mut().find(|member| member.id.0 == id) {
            own.address.clone_from(&address);
        }
        let join_at = setup.join_at.iter().filter(|_| setup.mode == Mode::Join);
        Settings {
            id: ReplicaId(id),
            address,
            token: TOKEN.into(),
            mode: setup.mode,
            members,
            join_at: join_at.map(|peer| self.network.address_of(*peer)).collect(),
            cluster: None,
            imports: self.imports(id),
            max_initial_state_bytes: usize::MAX,
            check: None,
            timeout: setup.engine.timeout,
        }
    }

    /// Writes the member file of a running replica, which takes no simulated time.
    pub(super) fn record_members(&mut self, id: u64) {
        if self.hosts[&id].running.is_none() {
            return;
        }
        let now = Duration::from_nanos(time(self.now, &self.hosts[&id]).wall);
        let host = self.host(id);
        let (running, writer) = (host.running.as_ref(), host.member_file.as_mut());
        let is_written = running
            .zip(writer)
            .is_none_or(|(running, writer)| writer.record(running.status(), now));
        self.check_old_data(id);
        self.give(id, EngineInput::MembersRecorded(is_written));
    }
}
