//! The channels from the callers to the replica.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use littleraft_core::Member;
use littleraft_wal::Reader;

use super::submission::Submission;
use crate::error::ReadError;
use crate::raft_loop::shared_core::SharedCore;
use crate::runtime::channel::{Receiver, Sender, channel};
use crate::runtime::pending::{Responder, Ticket};
use crate::state_machine::raw::RawStateMachine;
use crate::workers::apply::{ApplyWork, StateRead};

/// A request to the Raft loop, other than a command.
pub(crate) enum Request<M> {
    /// A linearizable read.
    Read(StateRead<M>),
    /// A read that already has its index.
    ReadAtLeast(StateRead<M>),
    Query(Bytes, Responder<Bytes, ReadError>),
    /// A sequential function, which is cancelled when its request times out.
    Procedure(Box<dyn FnOnce(SharedCore) -> LocalBoxFuture<'static, ()> + Send>),
    /// The initial members of an idle replica's cluster.
    Initialize(Vec<Member>),
    /// The log and the commit index, which are available whatever the applier does.
    Log(Responder<(Reader, u64), ReadError>),
    /// Ends the current batch of commands, as a procedure does.
    Flush,
}

/// A request's ticket, and its timeout unless that is the default.
pub(super) type Expiry = (Ticket, Option<Duration>);

pub(super) struct Senders<M: RawStateMachine> {
    /// Commands have their own channel, so that they need not wake a loop that collects a batch.
    pub(super) commands: Sender<Submission<M::Response>>,
    pub(super) others: Sender<(Option<Expiry>, Request<M>)>,
    /// Work that needs no leader goes directly to the applier.
    pub(super) apply: Sender<ApplyWork<M>>,
}

pub(super) struct Receivers<M: RawStateMachine> {
    pub(super) commands: Receiver<Submission<M::Response>>,
    pub(super) others: Receiver<(Option<Expiry>, Request<M>)>,
    /// The applier takes this one when it starts.
    pub(super) apply: Option<Receiver<ApplyWork<M>>>,
}

pub(super) fn channels<M: RawStateMachine>() -> (Arc<Senders<M>>, Receivers<M>) {
    let (commands_sender, commands_receiver) = channel();
    let (others_sender, others_receiver) = channel();
    let (apply_sender, apply_receiver) = channel();
    let senders = Senders { commands: commands_sender, others: others_sender, apply: apply_sender };
    let receivers = Receivers {
        commands: commands_receiver,
        others: others_receiver,
        apply: Some(apply_receiver),
    };
    (Arc::new(senders), receivers)
}
