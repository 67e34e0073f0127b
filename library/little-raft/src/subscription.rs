//! A stream of committed commands.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use bytes::Bytes;
use futures_core::Stream;
use little_raft_core::{Codec, Entry, EntryKind};
use little_raft_engine::context::from_unix_nanos;
use little_raft_engine::error::{ReadError, StopReason, StorageError};
use little_raft_engine::pending::{Pending, block_on};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::session::Once;
use little_raft_engine::{Applier, SessionCommand};

use crate::replica::Replica;

/// The number of bytes of entries that a subscription reads and buffers at a time.
const BUFFER_BYTES: usize = 256 << 10;

impl<M: RawStateMachine> Replica<M> {
    /// Returns a stream of the committed commands in log order, starting at index `first`. It works
    /// on any replica.
    ///
    /// Each command is delivered after this replica has applied it. Pass 1 to start at the
    /// beginning of the log, or `status().applied + 1` to receive only new commands.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let mut commands = replica.subscribe(replica.status().applied + 1);
    /// replica.propose(7).wait()?;
    /// assert_eq!(commands.blocking_recv()?.command, 7); // or `.recv().await`
    /// # Ok(())
    /// # }
    /// ```
    pub fn subscribe(&self, first: u64) -> Subscription<M> {
        Subscription {
            replica: self.clone(),
            next: first.max(1),
            buffer: VecDeque::new(),
            step: Step::Idle,
            has_ended: false,
        }
    }
}

/// A committed command, as delivered by a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogItem<C> {
    /// The command's log index. Indices are not contiguous, because the log also contains internal
    /// entries.
    pub index: u64,
    /// The time at which the leader appended the command.
    pub time: SystemTime,
    /// The command.
    pub command: C,
    /// The session key, if the command was proposed in a session. A [`Client`](crate::Client)
    /// always uses a session.
    ///
    /// Retries of a command are delivered too, but the state machine applies only the first item
    /// with a given `session` and `number`. A command from an expired session is not applied. Such
    /// a command is delivered only if it precedes the snapshot or durable state that this replica
    /// started from.
    pub once: Option<Once>,
}

/// A stream of committed commands, returned by [`Replica::subscribe`].
///
/// A subscription reads from the log, so a slow subscriber neither delays the cluster nor uses more
/// memory. It does not prevent log compaction, however. See
/// [`Options::retained_entries`](crate::config::Options::retained_entries).
///
/// Like a clone of the [`Replica`], a subscription keeps the replica running. As a [`Stream`], it
/// ends after [`ReadError::Compacted`] or [`ReadError::Stopped`].
pub struct Subscription<M: RawStateMachine> {
    replica: Replica<M>,
    /// The index of the first entry that has not been read into the buffer.
    next: u64,
    buffer: VecDeque<Entry>,
    step: Step,
    has_ended: bool,
}

/// The request in flight. It is stored in the subscription rather than in a future, which makes
/// `recv` cancel safe.
enum Step {
    Idle,
    Waiting(Pending<(), StopReason>),
    Reading(Pending<Batch, ReadError>),
}

/// The number of entries that were read, and the subset of those entries to deliver.
struct Batch(u64, Vec<Entry>);

fn without_rejected<M: RawStateMachine>(applier: &Applier<M>, mut entries: Vec<Entry>) -> Batch {
    let count = entries.len() as u64;
    entries.retain(|entry| !applier.has_rejected(entry.position.index));
    Batch(count, entries)
}

impl<M: RawStateMachine> Subscription<M> {
    /// Waits for the next command. This method has no timeout, and keeps waiting during a repair.
    ///
    /// # Cancel safety
    /// This method is cancel safe. No command is lost if the future is dropped.
    ///
    /// # Errors
    /// Returns [`ReadError::Compacted`] if the log no longer contains the next entry. To catch up,
    /// read the state with [`Replica::read_stale`] and subscribe again after its applied index.
    /// Returns [`ReadError::Stopped`] if the replica has stopped. After any other error, you can
    /// call this method again.
    pub async fn recv(&mut self) -> Result<LogItem<M::Command>, ReadError> {
        std::future::poll_fn(|context| self.poll_recv(context)).await
    }

    /// Blocks the current thread until the next command is available.
    ///
    /// # Errors
    /// Returns the same errors as [`recv`](Self::recv).
    ///
    /// # Panics
    /// Panics if called from a state machine or a read closure, where it would deadlock.
    pub fn blocking_recv(&mut self) -> Result<LogItem<M::Command>, ReadError> {
        block_on(self.recv())
    }

    fn poll_recv(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<LogItem<M::Command>, ReadError>> {
        loop {
            match self.buffer.pop_front().map(decode::<M>) {
                Some(Some(item)) => return Poll::Ready(item),
                Some(None) => {}
                None => {
                    let step = ready!(self.poll_step(context));
                    self.step = Step::Idle;
                    self.step = step?;
                }
            }
        }
    }

    /// Completes the current step, and returns the next one.
    fn poll_step(&mut self, context: &mut Context<'_>) -> Poll<Result<Step, ReadError>> {
        let next = self.next;
        Poll::Ready(Ok(match &mut self.step {
            Step::Idle => {
                let status = &self.replica.runtime().status;
                Step::Waiting(status.when(move |status| (status.applied >= next).then_some(())))
            }
            Step::Waiting(applied) => {
                ready!(Pin::new(applied).poll(context)).map_err(|_| ReadError::Stopped)?;
                Step::Reading(self.replica.runtime().applied_entries(
                    next,
                    BUFFER_BYTES,
                    without_rejected,
                ))
            }
            Step::Reading(batch) => match ready!(Pin::new(batch).poll(context)) {
                Ok(Batch(count, entries)) => {
                    (self.next, self.buffer) = (next + count, entries.into());
                    Step::Idle
                }
                // Wait until the repair has finished. The replica has no leader during a repair,
                // and the repair may lower its applied index.
                Err(ReadError::Repairing) => {
                    let status = &self.replica.runtime().status;
                    Step::Waiting(status.when(move |status| {
                        (status.leader.is_some() && status.applied >= next).then_some(())
                    }))
                }
                Err(error) => return Poll::Ready(Err(error)),
            },
        }))
    }
}

/// Returns the command in `entry`, or `None` for an internal entry.
fn decode<M: RawStateMachine>(entry: Entry) -> Option<Result<LogItem<M::Command>, ReadError>> {
    let index = entry.position.index;
    let undecodable = |error: &dyn fmt::Display| {
        let message = format!("cannot decode the command at index {index}: {error}");
        ReadError::Storage(StorageError::fatal(message))
    };
    let (once, payload): (_, Bytes) = match entry.kind {
        EntryKind::Command => (None, entry.payload),
        EntryKind::Session => match SessionCommand::from_bytes(entry.payload) {
            Ok(SessionCommand::Once(once, payload)) => (Some(once), payload),
            Ok(SessionCommand::Register) => return None,
            Err(error) => return Some(Err(undecodable(&error))),
        },
        _ => return None,
    };
    let command = (M::COMMAND_ENCODING.decode)(&payload).map_err(|error| undecodable(&error));
    Some(command.map(|command| LogItem {
        index,
        time: from_unix_nanos(entry.time),
        command,
        once,
    }))
}

impl<M: RawStateMachine> Stream for Subscription<M> {
    type Item = Result<LogItem<M::Command>, ReadError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let item = ready!(self.poll_recv(context));
        self.has_ended = matches!(item, Err(ReadError::Compacted { .. } | ReadError::Stopped));
        Poll::Ready(Some(item))
    }
}

impl<M: RawStateMachine> fmt::Debug for Subscription<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut subscription = f.debug_struct("Subscription");
        subscription
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}
