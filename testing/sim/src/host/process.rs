//! A simulated process, which runs one real [`Replica`].

use std::io;
use std::sync::Weak;
use std::sync::mpsc::Sender;

use littleraft::Replica;
use littleraft::membership::Witness;
use littleraft::status::Status;
use littleraft::transport::Inbox;
use littleraft_testing::internal::executor::Executor;

use super::group::LogThread;
use super::log_reads::LogReads;
use super::recorder::Recorder;
use crate::state_machine::Simulated;
use crate::state_machine::probe::{AppliedIndex, Probe, SharedMachine};

/// The handle of a full replica or a witness.
pub(crate) enum AnyReplica<M: Simulated> {
    Full(Replica<Probe<M>>),
    Witness(Replica<Witness>),
}

/// Evaluates an expression for either variant of an [`AnyReplica`].
macro_rules! each {
    ($any:expr, $replica:ident => $body:expr) => {
        match $any {
            $crate::host::process::AnyReplica::Full($replica) => $body,
            $crate::host::process::AnyReplica::Witness($replica) => $body,
        }
    };
}
pub(crate) use each;

pub(crate) struct Process<M: Simulated> {
    /// The incarnation in which the process started. Events for other processes are ignored.
    pub(crate) incarnation: u64,
    pub(crate) executor: Executor,
    pub(crate) recorder: Recorder,
    pub(crate) replica: AnyReplica<M>,
    pub(crate) inbox: Inbox,
    pub(crate) phase: Phase,
    /// Supplies the replica's factory, which cannot borrow the factory of the simulation.
    pub(crate) machines: Sender<io::Result<Probe<M>>>,
    pub(crate) machine: Weak<SharedMachine<M>>,
    pub(crate) applied_index: Option<AppliedIndex>,
    /// The cluster of the durable state that was last opened, unless a repair has closed it.
    pub(crate) cluster_of_state: Option<u64>,
    /// The cluster in which the replica last ran, or zero.
    pub(crate) cluster: u64,
    /// The time of the earliest event that is scheduled for its timers.
    pub(crate) wake_at: Option<u64>,
    /// Whether the log worker and the applier have work in progress.
    pub(crate) is_syncing: bool,
    pub(crate) is_applying: bool,
    pub(crate) is_stop_requested: bool,
    pub(crate) log_thread: LogThread,
    pub(crate) log_reads: LogReads,
}

impl<M: Simulated> AnyReplica<M> {
    pub(crate) fn status(&self) -> Status {
        each!(self, replica => replica.status())
    }
}

impl<M: Simulated> Clone for AnyReplica<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Full(replica) => Self::Full(replica.clone()),
            Self::Witness(replica) => Self::Witness(replica.clone()),
        }
    }
}

/// What a replica does when it is next polled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It checks whether it may start.
    Created,
    Opening,
    /// It keeps waiting, unless it is the founder and creates the cluster.
    Waiting,
    /// It receives a reply that accepts a data directory.
    Entering,
    Repairing,
    /// It runs as a member, or waits for the workers of that member.
    Member,
}
