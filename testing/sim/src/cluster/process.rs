//! A simulated process, which runs one real [`Replica`].

use std::fmt::Debug;
use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Weak};

use littleraft::Replica;
use littleraft::internal::{TaskKind, WITNESS, to_unix_nanos};
use littleraft::membership::Witness;
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use littleraft::transport::Inbox;

use super::disk::{Failure, SimDisk};
use super::host::time;
use super::log_reads::LogReads;
use super::probe::{AppliedIndex, Probe, SharedMachine};
use super::recorder::{Record, Recorder};
use super::startup::Phase;
use super::world::World;
use crate::executor::Executor;
use crate::random::Random;

/// The handle of a full replica or a witness.
pub(super) enum AnyReplica<M: RawStateMachine<Response: Debug>> {
    Full(Replica<Probe<M>>),
    Witness(Replica<Witness>),
}

/// Evaluates an expression for either variant of an [`AnyReplica`].
macro_rules! each {
    ($any:expr, $replica:ident => $body:expr) => {
        match $any {
            $crate::cluster::process::AnyReplica::Full($replica) => $body,
            $crate::cluster::process::AnyReplica::Witness($replica) => $body,
        }
    };
}
pub(super) use each;

pub(super) struct Process<M: RawStateMachine<Response: Debug>> {
    /// The incarnation in which the process started. Events for other processes are ignored.
    pub(super) start: u64,
    pub(super) executor: Executor,
    pub(super) recorder: Recorder,
    pub(super) replica: AnyReplica<M>,
    pub(super) inbox: Inbox,
    pub(super) phase: Phase,
    /// Supplies the replica's factory, which cannot borrow the factory of the simulation.
    pub(super) machines: Sender<io::Result<Probe<M>>>,
    pub(super) machine: Weak<SharedMachine<M>>,
    pub(super) applied_index: Option<AppliedIndex>,
    /// The cluster of the durable state that was last opened, unless a repair has closed it.
    pub(super) cluster_of_state: Option<u64>,
    /// The cluster in which the replica last ran, or zero.
    pub(super) cluster: u64,
    /// The time of the earliest event that is scheduled for its timers.
    pub(super) wake_at: Option<u64>,
    /// Whether the log worker and the applier have work in progress.
    pub(super) is_syncing: bool,
    pub(super) is_applying: bool,
    pub(super) is_stop_requested: bool,
    pub(super) log_reads: LogReads,
}

impl<M: RawStateMachine<Response: Debug>> Process<M> {
    /// Crashes the process in the middle of a worker's job, after up to six more disk operations.
    pub(super) fn crash(mut self, disk: &SimDisk, random: &mut Random) {
        disk.fail_after(random.below(6), Failure::Power);
        let woken = self.executor.woken();
        let busy = Vec::from_iter(woken.filter(|task| task.kind != TaskKind::Raft));
        if !busy.is_empty() {
            let _ = self.executor.poll(random.pick(&busy));
        }
        // Prevent destructors from writing.
        disk.fail_after(0, Failure::Power);
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Creates a process, without polling its replica.
    pub(super) fn new_process(&mut self, id: u64) -> Process<M> {
        let host = &self.hosts[&id];
        let executor = Executor::new(self.random.next(), time(self.now, host));
        let recorder = Recorder::default();
        let (observer, durable) = (recorder.clone(), host.durable.clone());
        let runtime = executor.host(move |observation| observer.observe(observation, &durable));
        let (tuning, repairer) = (self.tuning(id), self.repairer(id));
        let (machines, opened) = channel();
        let mut applied_index: Option<AppliedIndex> = None;
        let replica = if host.setup.is_witness {
            let builder = self.builder(id).cluster(recorder.clone());
            builder
                .start_on(runtime, tuning, repairer, |_| Ok(WITNESS))
                .map(AnyReplica::Witness)
        } else {
            let builder = self.builder(id).cluster(recorder.clone());
            let (status, recorder) = (builder.status_reader(), recorder.clone());
            applied_index = Some(Arc::new(move || {
                let applied = status().map_or(0, |status| status.applied);
                recorder.push(Record::Read(applied));
                applied
            }));
            let open = move |_: &_| opened.try_recv().expect("state machine should be open");
            builder
                .start_on(runtime, tuning, repairer, open)
                .map(AnyReplica::Full)
        };
        let replica = replica.expect("settings should be valid");
        Process {
            start: host.start,
            executor,
            recorder,
            inbox: each!(&replica, replica => replica.inbox()),
            replica,
            phase: Phase::Created,
            machines,
            machine: Weak::new(),
            applied_index,
            cluster_of_state: None,
            cluster: 0,
            wake_at: None,
            is_syncing: false,
            is_applying: false,
            is_stop_requested: false,
            log_reads: LogReads::default(),
        }
    }

    /// Returns the process of a host, which must have one.
    pub(super) fn process(&mut self, id: u64) -> &mut Process<M> {
        self.host(id)
            .process
            .as_mut()
            .expect("host should have a process")
    }

    /// Acts on the process of a host, if it has one, and schedules the tasks that this wakes.
    pub(super) fn with_process<T>(
        &mut self,
        id: u64,
        act: impl FnOnce(&mut Process<M>) -> T,
    ) -> Option<T> {
        let result = act(self.hosts.get_mut(&id)?.process_at(self.now)?);
        self.schedule(id);
        Some(result)
    }

    /// Like [`with_process`](Self::with_process), for requests that a witness does not serve.
    pub(super) fn with_replica<T>(
        &mut self,
        id: u64,
        act: impl FnOnce(&mut Self, &Replica<Probe<M>>) -> T,
    ) -> Option<T> {
        let process = self.hosts.get_mut(&id)?.process_at(self.now)?;
        let AnyReplica::Full(replica) = &process.replica else {
            return None;
        };
        let replica = replica.clone();
        let result = act(self, &replica);
        self.schedule(id);
        Some(result)
    }

    /// Returns the cluster time of a running replica, in nanoseconds since the Unix epoch.
    pub(super) fn cluster_time(&mut self, id: u64) -> u64 {
        let status = self.with_process(id, |process| process.replica.status());
        to_unix_nanos(status.expect("replica should be running").time)
    }
}

impl<M: RawStateMachine<Response: Debug>> AnyReplica<M> {
    pub(super) fn status(&self) -> Status {
        each!(self, replica => replica.status())
    }
}

impl<M: RawStateMachine<Response: Debug>> Clone for AnyReplica<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Full(replica) => Self::Full(replica.clone()),
            Self::Witness(replica) => Self::Witness(replica.clone()),
        }
    }
}
