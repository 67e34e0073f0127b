//! What a simulator needs for its checks and faults, but cannot get through the public API.

use std::any::Any;

use littleraft_core::{Identity, Input, Outputs, Raft, Restored, SnapshotMeta, Write};
use littleraft_wal::{Error as WalError, Maintainer};

use crate::error::{StartError, StopReason};

/// An internal event of a replica.
#[derive(Debug)]
pub enum Observation<'a> {
    /// The replica opens its state machine and its log when it is next polled.
    Opening,
    /// The log was opened, and has these contents.
    LogOpened(&'a Restored),
    /// The replica is about to store the identity with which it enters a cluster.
    Entering(Identity),
    /// The replica runs as a member.
    Started(&'a Raft, Injector),
    /// The core has taken a step, whose outputs have not taken effect yet.
    Step(&'a Raft, &'a Outputs),
    /// The log worker has taken a batch of writes, which it syncs when it is next polled.
    Syncing,
    /// These writes are about to be appended to the log.
    Appending(&'a [&'a Write]),
    /// These writes are durable, unless there is an error.
    Appended(&'a [&'a Write], Option<&'a WalError>),
    /// The applier has taken its queued work, which it begins when it is next polled.
    Applying,
    /// An entry was applied, or the state was committed.
    Applied {
        /// The position of the last applied entry.
        at: &'a SnapshotMeta,
        /// The state machine, if it can be read and is at that position.
        machine: Option<&'a dyn Any>,
        /// The response, if a command was applied.
        response: Option<&'a dyn Any>,
    },
    /// The member has stopped, and waits for its workers.
    Stopping(&'a StopReason),
    /// The replica begins a repair when it is next polled.
    Repairing(&'a StopReason),
    /// The replica has stopped permanently.
    Ended(&'a StartError),
}

/// Injects inputs into a running member. It counts as a worker, so the member cannot finish its
/// shutdown until the injector is dropped.
pub struct Injector {
    pub(crate) input: Box<dyn Fn(Input) + Send + Sync>,
    pub(crate) unreadable: Box<dyn Fn(StopReason) + Send + Sync>,
    /// Writes checkpoints of the member's log.
    pub maintainer: Maintainer,
}

littleraft_core::impl_debug!(Injector);

impl Injector {
    /// Passes an input to the core.
    pub fn input(&self, input: Input) {
        (self.input)(input);
    }

    /// Reports corruption in old data.
    pub fn unreadable(&self, corruption: StopReason) {
        (self.unreadable)(corruption);
    }
}
