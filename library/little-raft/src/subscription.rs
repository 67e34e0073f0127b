//! A stream of committed commands.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use bytes::Bytes;
use futures_core::Stream;
use little_raft_core::{Codec, Entry, EntryKind};
use little_raft_engine::SessionCommand;
use little_raft_engine::context::from_unix_nanos;
use little_raft_engine::error::{ReadError, StorageError};
use little_raft_engine::pending::{Pending, block_on};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::session::RequestId;

use crate::replica::Replica;
use crate::runtime::Entries;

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
            buffer: Arc::default(),
            delivered: 0,
            request: None,
            has_ended: false,
        }
    }
}

/// A committed command, as delivered by a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct CommittedCommand<C> {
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
    pub request_id: Option<RequestId>,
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
    buffer: Arc<[Entry]>,
    /// The number of entries in the buffer that have been delivered.
    delivered: usize,
    /// The request in flight. It is stored here rather than in a future, which makes `recv` cancel
    /// safe.
    request: Option<Pending<Entries, ReadError>>,
    has_ended: bool,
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
    pub async fn recv(&mut self) -> Result<CommittedCommand<M::Command>, ReadError> {
        std::future::poll_fn(|context| self.poll_recv(context)).await
    }

    /// Blocks the current thread until the next command is available.
    ///
    /// # Errors
    /// Returns the same errors as [`recv`](Self::recv).
    ///
    /// # Panics
    /// Panics if called from a state machine or a read closure, where it would deadlock.
    pub fn blocking_recv(&mut self) -> Result<CommittedCommand<M::Command>, ReadError> {
        block_on(self.recv())
    }

    fn poll_recv(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<CommittedCommand<M::Command>, ReadError>> {
        loop {
            while let Some(entry) = self.buffer.get(self.delivered) {
                self.delivered += 1;
                if let Some(item) = decode::<M>(entry.clone()) {
                    return Poll::Ready(item);
                }
            }
            let next = || self.replica.runtime().next_entries(self.next);
            let entries = ready!(Pin::new(self.request.get_or_insert_with(next)).poll(context));
            self.request = None;
            match entries {
                Ok((count, entries)) => {
                    (self.next, self.buffer, self.delivered) = (self.next + count, entries, 0);
                }
                // The next request waits until the repair has finished.
                Err(ReadError::Repairing) => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

/// Returns the command in `entry`, or `None` for an internal entry.
fn decode<M: RawStateMachine>(
    entry: Entry,
) -> Option<Result<CommittedCommand<M::Command>, ReadError>> {
    let index = entry.position.index;
    let undecodable = |error: &dyn fmt::Display| {
        let message = format!("cannot decode the command at index {index}: {error}");
        ReadError::Storage(StorageError::fatal(message))
    };
    let (request_id, payload): (_, Bytes) = match entry.kind {
        EntryKind::Command => (None, entry.payload),
        EntryKind::Session => match SessionCommand::from_bytes(entry.payload) {
            Ok(SessionCommand::RequestId(request_id, payload)) => (Some(request_id), payload),
            Ok(SessionCommand::Register | SessionCommand::Close(_)) => return None,
            Err(error) => return Some(Err(undecodable(&error))),
        },
        _ => return None,
    };
    let command = (M::COMMAND_ENCODING.decode)(&payload).map_err(|error| undecodable(&error));
    Some(command.map(|command| CommittedCommand {
        index,
        time: from_unix_nanos(entry.time),
        command,
        request_id,
    }))
}

impl<M: RawStateMachine> Stream for Subscription<M> {
    type Item = Result<CommittedCommand<M::Command>, ReadError>;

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
