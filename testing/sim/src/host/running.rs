//! What the simulator has observed of a replica that runs as a member.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use littleraft::internal::Injector;
use littleraft_core::message::{Body, SnapshotOutcome};
use littleraft_core::{MemberId, Membership, Message, Raft};
use littleraft_wal::Error as WalError;

use super::leader_tasks::RunningTasks;
use super::process::{AnyReplica, Process};
use super::progress::Progress;
use crate::state_machine::Simulated;
use crate::state_machine::probe::{Probe, SharedMachine};

pub(crate) struct Running<M: Simulated> {
    /// A copy of the core after its last step.
    pub(crate) raft: Box<Raft>,
    pub(crate) injector: Injector,
    replica: AnyReplica<M>,
    machine: Weak<SharedMachine<M>>,
    /// The startup time, on the replica's monotonic clock.
    started_at: u64,
    /// The number of snapshot installations started.
    pub(crate) installs: u64,
    /// The applied index, if the applier has paused in the middle of a batch.
    pub(crate) interrupted_at: Option<u64>,
    /// The unanswered snapshot probes, by sender and number.
    pub(crate) snapshot_probes: BTreeSet<(MemberId, u64)>,
    /// The sender of the latest snapshot chunk.
    received_from: Option<MemberId>,
    /// The background tasks that the replica runs as leader.
    pub(crate) leader_tasks: Option<RunningTasks<Probe<M>>>,
}

impl<M: Simulated> Running<M> {
    pub(crate) fn new(process: &Process<M>, raft: Box<Raft>, injector: Injector) -> Self {
        Self {
            started_at: raft.last_contact().as_nanos(),
            raft,
            injector,
            replica: process.replica.clone(),
            machine: process.machine.clone(),
            installs: 0,
            interrupted_at: None,
            snapshot_probes: BTreeSet::new(),
            received_from: None,
            leader_tasks: None,
        }
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress::of(&self.raft, self.started_at)
    }

    pub(crate) fn membership(&self) -> &Membership {
        self.raft.membership()
    }

    /// Returns the applied index. For a witness, this is the last index that is committed and
    /// durable.
    pub(crate) fn applied(&self) -> u64 {
        match &self.replica {
            AnyReplica::Full(replica) => replica.status().applied,
            AnyReplica::Witness(_) => self.raft.commit_index().min(self.raft.durable_index()),
        }
    }

    /// Returns the user's state machine, unless the replica is a witness.
    pub(crate) fn machine(&self) -> Option<Arc<SharedMachine<M>>> {
        self.machine.upgrade()
    }

    /// Records the end of the log in the manifest, as the replica does once a second.
    pub(crate) fn checkpoint(&self) -> Result<(), WalError> {
        self.injector.maintainer.checkpoint()?;
        self.injector.maintainer.run().map(drop)
    }

    /// Returns a coverage point if this outgoing message starts or resumes a snapshot transfer.
    pub(crate) fn record_snapshot_reply(&mut self, message: &Message) -> Option<&'static str> {
        let Body::InstallSnapshotReply(reply) = &message.body else {
            return None;
        };
        let previous = self.received_from.replace(message.to);
        self.snapshot_probes.take(&(message.to, reply.rpc_id))?;
        let SnapshotOutcome::NextOffset(length) = reply.outcome else {
            return None;
        };
        Some(match previous {
            _ if length == 0 => "snapshot transfer started",
            None => "snapshot transfer resumed after restart",
            Some(sender) if sender == message.to => "snapshot transfer resumed",
            Some(_) => "snapshot transfer resumed from another sender",
        })
    }
}
