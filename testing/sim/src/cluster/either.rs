//! A replica with a state machine, or a witness, which has none.

use std::fmt::Debug;
use std::io::{self, Read};
use std::marker::PhantomData;

use little_raft::Context;
use little_raft::cluster::Membership;
use little_raft::error::{ProposeError, ReadError};
use little_raft::raw::Bytes;
use little_raft::raw::{Encoding, RawStateMachine};
use little_raft_core::message::Body;
use little_raft_core::{Config, Now, Raft};
use little_raft_engine::raw::Kind;
use little_raft_engine::{EngineInput, ReadTask};

use super::checks::Durable;
use super::disk::SimDisk;
use super::duties::OnDuty;
use super::probe::Probe;
use super::progress::Progress;
use super::replica::{Came, Part, Replica, Setup};
use crate::random::Random;

/// Takes the place of a witness's state machine, as [`little_raft::cluster::Witness`] does. The response type is that of the
/// full replicas.
pub(super) struct Bare<M>(PhantomData<fn(M)>);

pub(super) enum Either<M: RawStateMachine<Response: Debug>> {
    Full(Box<Replica<Probe<M>>>),
    Witness(Box<Replica<Bare<M>>>),
}

/// Calls a method that both kinds have.
macro_rules! each {
    ($either:expr, $it:ident => $what:expr) => {
        match $either {
            Either::Full($it) => $what,
            Either::Witness($it) => $what,
        }
    };
}

impl<M: RawStateMachine<Response: Debug>> Either<M> {
    /// Starts a witness on this disk.
    pub(super) fn witness(
        disk: &SimDisk,
        durable: &Durable,
        setup: &Setup,
        config: impl FnOnce(Config) -> Config,
        now: Now,
    ) -> Result<Self, String> {
        let config = |defaults| Config {
            witness: true,
            ..config(defaults)
        };
        let started = Replica::start(disk, durable, setup, Bare(PhantomData), config, now)?;
        Ok(Self::Witness(Box::new(started)))
    }

    /// Starts a replica with this state machine.
    pub(super) fn full(
        disk: &SimDisk,
        durable: &Durable,
        setup: &Setup,
        machine: Probe<M>,
        config: impl FnOnce(Config) -> Config,
        now: Now,
    ) -> Result<Self, String> {
        let started = Replica::start(disk, durable, setup, machine, config, now)?;
        Ok(Self::Full(Box::new(started)))
    }

    pub(super) fn raft(&self) -> &Raft {
        each!(self, it => it.engine.raft())
    }

    pub(super) fn progress(&self) -> Progress {
        each!(self, it => it.progress())
    }

    pub(super) fn membership(&self) -> &Membership {
        each!(self, it => it.engine.raft().membership())
    }

    pub(super) fn installs(&self) -> u64 {
        each!(self, it => it.installs)
    }

    pub(super) fn deadline(&self) -> u64 {
        each!(self, it => it.engine.deadline())
    }

    /// How far the group's time is ahead of the replica's monotonic clock.
    pub(super) fn time_ahead(&self) -> u64 {
        each!(self, it => it.engine.time_ahead())
    }

    /// The duties of a full replica's server, if the replica leads.
    ///
    /// # Panics
    /// If it is a witness.
    pub(super) fn on_duty(&mut self) -> &mut Option<OnDuty<Probe<M>>> {
        match self {
            Self::Full(it) => &mut it.on_duty,
            Self::Witness(_) => panic!("a witness has no server with duties"),
        }
    }

    pub(super) fn has_work(&self, part: Part) -> bool {
        each!(self, it => it.has_work(part))
    }

    pub(super) fn delay_reads(&mut self, are_delayed: bool) {
        each!(self, it => it.delay_reads(are_delayed));
    }

    pub(super) fn is_reading(&self) -> bool {
        each!(self, it => it.is_reading())
    }

    pub(super) fn rest(&mut self) -> Result<(), String> {
        each!(self, it => it.rest())
    }

    pub(super) fn stop(self) -> Result<(), String> {
        each!(self, it => it.stop())
    }

    pub(super) fn end_in_the_middle(self, disk: &SimDisk, random: &mut Random) {
        each!(self, it => it.end_in_the_middle(disk, random));
    }

    /// Returns the applied index. For a witness, this is the last index that is committed and durable.
    pub(super) fn applied(&self) -> u64 {
        match self {
            Self::Full(it) => it.applied(),
            Self::Witness(it) => {
                let progress = it.progress();
                progress.committed.min(progress.durable)
            }
        }
    }

    /// Returns the applied cluster version, unless the replica is a witness.
    pub(super) fn cluster_version(&self) -> Option<u32> {
        match self {
            Self::Full(it) => Some(it.cluster_version()),
            Self::Witness(_) => None,
        }
    }

    /// Returns the digest of the state, if the state machine has one.
    pub(super) fn digest(&self) -> Option<u64> {
        match self {
            Self::Full(it) => it.digest(),
            Self::Witness(_) => None,
        }
    }

    pub(super) fn give(&mut self, input: EngineInput<Probe<M>>) {
        match self {
            Self::Full(it) => it.give(input),
            Self::Witness(it) => for_witness(input)
                .into_iter()
                .for_each(|input| it.give(input)),
        }
    }

    /// Lets the replica do what is due.
    pub(super) fn wake(&mut self) {
        each!(self, it => it.wake());
    }

    /// Reads the local state, after the commands that are being applied.
    pub(super) fn read_stale(&mut self, task: Box<dyn ReadTask<Probe<M>>>) {
        match self {
            Self::Full(it) => it.read_stale(task),
            Self::Witness(_) => task.fail(ReadError::NoLeader),
        }
    }

    /// Lets one part do its next piece of work. After an error the replica must stop.
    pub(super) fn run(
        &mut self,
        part: Part,
        now: Now,
        random: &mut Random,
    ) -> Result<Came, String> {
        let witness = match self {
            Self::Full(it) => return it.run(part, now, random),
            Self::Witness(it) => it,
        };
        let raft = witness.engine.raft();
        let (base, last) = (raft.base().index, raft.last().index);
        let mut came = witness.run(part, now, random)?;
        let begins = witness.engine.raft().base().index;
        let hands_over =
            |message: &little_raft::cluster::Message| matches!(message.body, Body::TimeoutNow);
        if came.messages.iter().any(hands_over) {
            came.noted = Some("a witness handed leadership over");
        } else if begins > last {
            came.noted = Some("a witness was told where to begin");
        } else if begins > base {
            came.noted = Some("a witness dropped what was settled");
        }
        Ok(came)
    }
}

/// Returns the input for a witness's engine. Nobody can propose to a witness or read from it.
fn for_witness<M: RawStateMachine<Response: Debug>>(
    input: EngineInput<Probe<M>>,
) -> Option<EngineInput<Bare<M>>> {
    Some(match input {
        EngineInput::Propose(proposal) => {
            proposal.waiter.fail(ProposeError::NoLeader);
            return None;
        }
        EngineInput::ChangeMembers(request) => EngineInput::ChangeMembers(request),
        EngineInput::TransferLeadership(request) => EngineInput::TransferLeadership(request),
        EngineInput::Read(task) | EngineInput::ReadAtLeast(_, task) => {
            task.fail(ReadError::NoLeader);
            return None;
        }
        EngineInput::Ask(question, answer) => EngineInput::Ask(question, answer),
        EngineInput::Applied(applied) => EngineInput::Applied(applied),
        EngineInput::Versions(versions) => EngineInput::Versions(versions),
        EngineInput::SnapshotSaved(base) => EngineInput::SnapshotSaved(base),
        EngineInput::PieceStored(piece) => EngineInput::PieceStored(piece),
        EngineInput::Reading(to, reading) => EngineInput::Reading(to, reading),
        EngineInput::Found(id, address) => EngineInput::Found(id, address),
        EngineInput::Refused(refused) => EngineInput::Refused(refused),
        EngineInput::Skip(command) => EngineInput::Skip(command),
        EngineInput::Raft(input) => EngineInput::Raft(input),
    })
}

impl<M: RawStateMachine<Response: Debug>> RawStateMachine for Bare<M> {
    type Kind = Self;
    type Command = Bytes;
    type Response = M::Response;
    type Snapshot = M::Snapshot;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<M::Response>> = M::RESPONSE_ENCODING;

    fn apply(&mut self, _: Bytes, context: &Context) -> io::Result<M::Response> {
        unreachable!("a witness applies nothing, not {}", context.index)
    }

    fn snapshot(&self) -> io::Result<M::Snapshot> {
        Err(io::Error::other("a witness has no state"))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Err(io::Error::other("a witness has no state"))
    }
}

impl<M: RawStateMachine<Response: Debug>> Kind<Self> for Bare<M> {
    const IS_WITNESS: bool = true;
}
