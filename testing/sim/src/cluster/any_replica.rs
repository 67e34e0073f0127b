//! A running replica: either a full replica or a witness.

use std::borrow::Cow;
use std::fmt::Debug;
use std::io::{self, Read};
use std::marker::PhantomData;
use std::sync::Arc;

use littleraft::Context;
use littleraft::error::{StopReason, Unavailable};
use littleraft::internal::SharedStatus;
use littleraft::membership::Membership;
use littleraft::raw::{Bytes, Encoding, RawStateMachine};
use littleraft::transport::Message;
use littleraft_core::message::Body;
use littleraft_core::{Now, Raft};
use littleraft_engine::raw::Kind;
use littleraft_engine::{EngineInput, ReadTask};

use super::disk::SimDisk;
use super::leader_tasks::RunningTasks;
use super::node::AnyNode;
use super::probe::Probe;
use super::progress::Progress;
use super::replica::{Part, Replica, StepOutput};
use crate::random::Random;

/// A placeholder for a witness's state machine, like [`littleraft::membership::Witness`], but with
/// the response type of the full replicas.
pub(super) struct WitnessMachine<M>(pub(super) PhantomData<fn(M)>);

pub(super) enum AnyReplica<M: RawStateMachine<Response: Debug>> {
    Full(Box<Replica<Probe<M>>>),
    Witness(Box<Replica<WitnessMachine<M>>>),
}

/// Evaluates an expression for either variant.
macro_rules! each {
    ($either:expr, $replica:ident => $what:expr) => {
        match $either {
            AnyReplica::Full($replica) => $what,
            AnyReplica::Witness($replica) => $what,
        }
    };
}

impl<M: RawStateMachine<Response: Debug>> AnyReplica<M> {
    pub(super) fn raft(&self) -> &Raft {
        each!(self, replica => replica.raft())
    }

    pub(super) fn status(&self) -> &Arc<SharedStatus> {
        each!(self, replica => replica.node.status())
    }

    /// Stops the engine, and returns the node.
    pub(super) fn into_node(mut self, reason: StopReason) -> AnyNode<M> {
        each!(&mut self, replica => replica.node.stop_engine(reason));
        match self {
            Self::Full(replica) => AnyNode::Full(Box::new(replica.node)),
            Self::Witness(replica) => AnyNode::Witness(Box::new(replica.node)),
        }
    }

    pub(super) fn destination(&self, message: &Message) -> Option<Cow<'_, str>> {
        each!(self, replica => replica.engine().destination(message))
    }

    pub(super) fn stop_notices(&self) -> Vec<Message> {
        each!(self, replica => replica.engine().stop_notices().map(|it| *it).collect())
    }

    pub(super) fn progress(&self) -> Progress {
        each!(self, replica => replica.progress())
    }

    pub(super) fn membership(&self) -> &Membership {
        each!(self, replica => replica.raft().membership())
    }

    pub(super) fn open_requests(&self) -> usize {
        each!(self, replica => replica.engine().open())
    }

    pub(super) fn installs(&self) -> u64 {
        each!(self, replica => replica.installs)
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        each!(self, replica => replica.engine().deadline())
    }

    /// Returns how far the cluster time is ahead of the replica's monotonic clock.
    pub(super) fn time_ahead(&self) -> u64 {
        each!(self, replica => replica.engine().time_ahead())
    }

    /// Returns the background tasks that the replica runs as leader.
    ///
    /// # Panics
    ///
    /// Panics if the replica is a witness.
    pub(super) fn on_duty(&mut self) -> &mut Option<RunningTasks<Probe<M>>> {
        match self {
            Self::Full(replica) => &mut replica.on_duty,
            Self::Witness(_) => panic!("a witness has no background tasks"),
        }
    }

    pub(super) fn has_work(&self, part: Part) -> bool {
        each!(self, replica => replica.has_work(part))
    }

    pub(super) fn delay_reads(&mut self, are_delayed: bool) {
        each!(self, replica => replica.delay_reads(are_delayed));
    }

    pub(super) fn set_machine_slow(&mut self, is_slow: bool) {
        each!(self, replica => replica.is_machine_slow = is_slow);
    }

    pub(super) fn is_reading(&self) -> bool {
        each!(self, replica => replica.is_reading())
    }

    pub(super) fn rest(&mut self) -> Result<(), String> {
        each!(self, replica => replica.rest())
    }

    pub(super) fn stop(self) -> Result<(), String> {
        each!(self, replica => replica.stop())
    }

    pub(super) fn end_in_the_middle(self, disk: &SimDisk, random: &mut Random) {
        each!(self, replica => replica.end_in_the_middle(disk, random));
    }

    /// Returns the applied index. For a witness, this is the last index that is committed and
    /// durable.
    pub(super) fn applied(&self) -> u64 {
        match self {
            Self::Full(replica) => replica.applied(),
            Self::Witness(replica) => {
                let progress = replica.progress();
                progress.committed.min(progress.durable)
            }
        }
    }

    /// Returns the user's state machine, unless the replica is a witness.
    pub(super) fn machine(&self) -> Option<&M> {
        match self {
            Self::Full(replica) => Some(replica.machine().machine()),
            Self::Witness(_) => None,
        }
    }

    /// Returns the digest of the state, if the state machine has one.
    pub(super) fn digest(&self) -> Option<u64> {
        match self {
            Self::Full(replica) => replica.machine().digest(),
            Self::Witness(_) => None,
        }
    }

    pub(super) fn give(&mut self, input: EngineInput<Probe<M>>) {
        match self {
            Self::Full(replica) => replica.give(input),
            Self::Witness(replica) => for_witness(input)
                .into_iter()
                .for_each(|input| replica.give(input)),
        }
    }

    /// Signals that the replica's deadline has passed.
    pub(super) fn wake(&mut self) {
        each!(self, replica => replica.wake());
    }

    /// Reads the local state after the queued commands have been applied.
    pub(super) fn read_stale(&mut self, task: Box<dyn ReadTask<Probe<M>>>) {
        match self {
            Self::Full(replica) => replica.read_stale(task),
            Self::Witness(_) => task.fail(Unavailable::NoLeader.into()),
        }
    }

    /// Runs the next work item of one component. The replica must stop after an error.
    pub(super) fn run(
        &mut self,
        part: Part,
        now: Now,
        random: &mut Random,
    ) -> Result<StepOutput, StopReason> {
        let witness = match self {
            Self::Full(replica) => return replica.run(part, now, random),
            Self::Witness(replica) => replica,
        };
        let raft = witness.raft();
        let (base, last) = (raft.base().index, raft.last().index);
        let mut output = witness.run(part, now, random)?;
        let begins = witness.raft().base().index;
        let is_transfer = |message: &Message| matches!(message.body, Body::TimeoutNow);
        if output.messages.iter().any(is_transfer) {
            output.noted = Some("witness transferred leadership");
        } else if begins > last {
            output.noted = Some("witness log reset to snapshot metadata");
        } else if begins > base {
            output.noted = Some("witness dropped replicated entries");
        }
        Ok(output)
    }
}

/// Converts an input for a witness. Proposals and reads fail, because it does not serve them.
pub(super) fn for_witness<M: RawStateMachine<Response: Debug>>(
    input: EngineInput<Probe<M>>,
) -> Option<EngineInput<WitnessMachine<M>>> {
    Some(match input {
        EngineInput::Propose(proposal) => {
            proposal.waiter.fail(Unavailable::NoLeader.into());
            return None;
        }
        EngineInput::ChangeMembers(request) => EngineInput::ChangeMembers(request),
        EngineInput::TransferLeadership(request) => EngineInput::TransferLeadership(request),
        EngineInput::Read(task) | EngineInput::ReadAtLeast(_, task) => {
            task.fail(Unavailable::NoLeader.into());
            return None;
        }
        EngineInput::Query(query, answer) => EngineInput::Query(query, answer),
        EngineInput::Applied(applied) => EngineInput::Applied(applied),
        EngineInput::SnapshotSaved(base) => EngineInput::SnapshotSaved(base),
        EngineInput::ChunkStored(chunk) => EngineInput::ChunkStored(chunk),
        EngineInput::SnapshotRead(to, reading) => EngineInput::SnapshotRead(to, reading),
        EngineInput::Rejected(refused) => EngineInput::Rejected(refused),
        EngineInput::Initialize(members) => EngineInput::Initialize(members),
        EngineInput::Stop(reason) => EngineInput::Stop(reason),
        EngineInput::Unreadable(corruption) => EngineInput::Unreadable(corruption),
        EngineInput::MembersRecorded(is_written) => EngineInput::MembersRecorded(is_written),
        EngineInput::Raft(input) => EngineInput::Raft(input),
    })
}

impl<M: RawStateMachine<Response: Debug>> RawStateMachine for WitnessMachine<M> {
    type Kind = Self;
    type Command = Bytes;
    type Response = M::Response;
    type Snapshot = M::Snapshot;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<M::Response>> = M::RESPONSE_ENCODING;

    fn apply(&mut self, _: Bytes, context: &Context) -> io::Result<M::Response> {
        unreachable!("a witness cannot apply index {}", context.index)
    }

    fn snapshot(&self) -> io::Result<M::Snapshot> {
        Err(io::Error::other("a witness has no state"))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Err(io::Error::other("a witness has no state"))
    }
}

impl<M: RawStateMachine<Response: Debug>> Kind<Self> for WitnessMachine<M> {
    const IS_WITNESS: bool = true;
}
