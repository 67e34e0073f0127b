//! The traits for state machines with their own encoding, snapshot format or storage.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use littleraft_core::LogId;

use super::context::Context;
use super::encoding::Encoding;
use super::encoding::write::Format;

/// A state machine that controls the encoding of its commands and snapshots.
///
/// Every [`StateMachine`](crate::StateMachine) implements this trait. The methods that the two
/// traits share are documented in more detail there.
///
/// ```
/// use std::io::{self, Read};
///
/// use littleraft::Context;
/// use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
///
/// /// Concatenates its commands.
/// #[derive(Default)]
/// struct Journal(Vec<u8>);
///
/// impl RawStateMachine for Journal {
///     type Kind = InMemory;
///     type Command = Bytes;
///     type Response = usize;
///     type Snapshot = Vec<u8>;
///
///     const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
///
///     fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<usize> {
///         self.0.extend(command);
///         Ok(self.0.len())
///     }
///
///     fn snapshot(&self) -> io::Result<Vec<u8>> {
///         Ok(self.0.clone())
///     }
///
///     fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
///         self.0.clear();
///         snapshot.read_to_end(&mut self.0).map(drop)
///     }
/// }
/// ```
pub trait RawStateMachine: Sized + Send + 'static {
    /// Where the state lives: [`InMemory`] or [`Durable`].
    type Kind: Kind<Self>;
    /// A request to change the state.
    type Command: Send + 'static;
    /// The result of a command.
    type Response: Send + 'static;
    /// A point-in-time view of the state.
    type Snapshot: Snapshot;

    /// The encoding of commands in the log. A command that does not decode is rejected when it is
    /// proposed.
    const COMMAND_ENCODING: Encoding<Self::Command>;

    /// The encoding of responses, which sessions require.
    const RESPONSE_ENCODING: Option<Encoding<Self::Response>> = None;

    /// The [version](crate::StateMachine::VERSION) of this state machine.
    const VERSION: u32 = 0;

    /// The functions with which the library compares a state machine that serde can traverse.
    #[doc(hidden)]
    const HASHING: Option<Hashing<Self>> = None;

    /// Returns the lowest [`VERSION`](Self::VERSION) that can decode and apply `command`.
    fn required_version(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// Applies a committed command. It must be deterministic, and must not panic.
    ///
    /// # Errors
    /// Return an error only for a local I/O failure. Report an invalid command in the response
    /// instead.
    ///
    /// After an error, this replica stops applying later commands and retries the failed command
    /// with backoff, so a failed attempt must be safe to repeat. There are two exceptions:
    /// [`io::ErrorKind::InvalidData`] means that the local state is corrupt and starts a repair,
    /// and a [`fatal`] error stops the replica.
    fn apply(&mut self, command: Self::Command, context: &Context) -> io::Result<Self::Response>;

    /// Returns a consistent view of the current state. The library writes the view out in the
    /// background.
    ///
    /// No commands are applied while this method runs, so it should be cheap, like opening a
    /// transaction. Later commands must not change the view, so it must not share mutable data,
    /// such as an `Arc<Mutex<_>>`, with the state.
    ///
    /// # Errors
    /// If this method fails, the replica reports the error, keeps its log and continues to run.
    /// Only a failure for the initial state of a new cluster prevents the start.
    /// If a snapshot for another replica fails with [`io::ErrorKind::InvalidData`], the replica
    /// repairs itself once the other members form a majority.
    fn snapshot(&self) -> io::Result<Self::Snapshot>;

    /// Like [`snapshot`](Self::snapshot), in a format that all members can decode.
    ///
    /// # Errors
    /// Also fails if that format cannot represent the state.
    #[doc(hidden)]
    fn snapshot_as(&self, _: Format) -> io::Result<Self::Snapshot> {
        self.snapshot()
    }

    /// Replaces the state with the output of [`Snapshot::write_to`], possibly from another replica.
    /// A state in memory is always restored before its first command, if only to the initial state.
    ///
    /// A durable state machine is [committed](DurableStateMachine::commit) next. It may store the
    /// new state before that, because the call is repeated if the process crashes in between.
    ///
    /// # Errors
    /// If the disk is full, the call is retried. Any other error stops the replica. After such an
    /// error, a durable state machine must either keep its old state or fail to open at the next
    /// startup.
    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()>;

    /// Returns the time at which [`on_timer`](Self::on_timer) should be called, if any.
    fn next_deadline(&self) -> Option<SystemTime> {
        None
    }

    /// Handles the timer. This method cannot return an I/O error, so defer any writes to
    /// [`commit`](DurableStateMachine::commit).
    fn on_timer(&mut self, context: &Context) {
        let _ = context;
    }

    /// Returns a hash of the state, without which the replicas of a raw state machine are not
    /// compared. A durable one is always [committed](DurableStateMachine::commit) before this call.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// Answers a leader query (`Replica::query_leader`), which bypasses the log.
    ///
    /// Only the leader is queried, so the answer may depend on data that is not replicated. A
    /// panic fails only the query.
    ///
    /// `context` has the leader's term, its current cluster time, and an index that the state has
    /// reached. A quorum has confirmed the leadership after the query arrived.
    fn handle_query(&self, query: &[u8], context: &Context) -> Bytes {
        let _ = (query, context);
        Bytes::new()
    }

    /// Returns which replicas may add themselves to the cluster with
    /// [`join`](crate::Builder::join). The leader's state decides.
    fn join_policy(&self) -> JoinPolicy {
        JoinPolicy::WithToken
    }
}

/// The replicas that may add themselves to a cluster. This guards against mistakes, whereas
/// [TLS](crate::guide::operations#protect-the-cluster) keeps attackers out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinPolicy {
    /// Those that have the cluster's [token](crate::config::Config::token).
    #[default]
    WithToken,
    /// Those that have the cluster's token, or none.
    TokenOptional,
    /// None, so a replica must be [added](crate::Replica::change_members) before it joins.
    ListedOnly,
}

/// The value of `RawStateMachine::HASHING`.
#[derive(Debug)]
pub struct Hashing<M: RawStateMachine> {
    /// Returns a hash of the state.
    pub state: fn(&M) -> Option<u64>,
    /// Returns whether that hash changes when the state is encoded and decoded.
    pub is_unstable: fn(&M) -> bool,
    /// Returns the size of the encoded state, from which a test estimates the cost of a hash.
    pub size: fn(&M) -> usize,
    /// Returns a hash of a response.
    pub response: fn(&M::Response) -> Option<u64>,
    /// Returns a copy of the state that can be hashed in the background, if that is cheap.
    pub copy: fn(&M) -> Option<M>,
    /// Keeps a snapshot that is only printed from being decoded, which would need another state.
    pub skip_verification: fn(&mut M::Snapshot),
}

/// Marks an error from [`RawStateMachine::apply`] as fatal, so that it stops the replica instead of
/// being retried. Use it if the attempt is not safe to repeat, such as after a failed fsync.
pub fn fatal(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::other(Fatal(error.into()))
}

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct Fatal(Box<dyn std::error::Error + Send + Sync>);

/// A state machine that stores its state on disk, and resumes from that state after a restart.
///
/// The library takes no periodic snapshots of such a state machine. It retains the log after the
/// [`last_persisted`](Self::last_persisted) position, and requests a snapshot only for a lagging
/// replica. `examples/kv` is a complete example.
pub trait DurableStateMachine: RawStateMachine<Kind = Durable> {
    /// Atomically stores everything that was applied or restored, together with `position` and
    /// `library`. This method is called after each batch, before the responses are returned to the
    /// callers.
    ///
    /// The data does not have to be synced. A crash may lose the most recent commits, but must
    /// never leave a partial commit.
    ///
    /// A slow commit gets larger batches. If it takes more than about 200 ms, a burst of commands
    /// can fail with `Busy`.
    ///
    /// # Errors
    /// After [`io::ErrorKind::StorageFull`] or [`io::ErrorKind::QuotaExceeded`], the replica pauses
    /// and retries the call, so the call must be safe to repeat. [`io::ErrorKind::InvalidData`]
    /// starts a repair. Any other error stops the replica, because a failed fsync must not be
    /// retried.
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()>;

    /// Returns the arguments of the last [`commit`](Self::commit) that would survive a power
    /// failure, or `None` if there is no such commit.
    ///
    /// If the previous process was killed, its writes may exist only in the page cache. The state
    /// machine should therefore sync its files and their directory when it opens them.
    fn last_persisted(&self) -> Option<(LogId, LibraryState)>;

    /// Returns whether the store is in its initial state, without any of the application's data.
    ///
    /// The library calls this method at each start at which nothing has been
    /// [committed](Self::commit). It then refuses to start with data that the other replicas lack,
    /// unless that data is being imported.
    ///
    /// # Errors
    /// Any error prevents the start.
    fn is_empty(&self) -> io::Result<bool>;

    /// Makes the last [`commit`](Self::commit) durable. The library calls this method when it wants
    /// to compact the log, and [`last_persisted`](Self::last_persisted) has not advanced by itself.
    ///
    /// The default does nothing, which suits a state machine that syncs each commit or syncs in the
    /// background. The status reports a state machine that never becomes durable.
    ///
    /// It is also called after at most about five seconds of work, so that restarts are short. If a
    /// full disk only prevents it from writing, return `Ok` without advancing `last_persisted`, and
    /// the library calls it again.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] starts a repair, and any other error stops the replica.
    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Declares that [`apply`](RawStateMachine::apply) stores each command in its own transaction,
    /// together with [`Context::index`]. Returns the last index that it has stored, or zero.
    ///
    /// Keep that index apart from the arguments of [`commit`](Self::commit), which
    /// [`last_persisted`](Self::last_persisted) must still return unchanged. After a crash between
    /// the two, the library replays only its own state up to the index. A retry of one of those
    /// commands fails with [`ResponseDiscarded`](crate::error::ProposeError::ResponseDiscarded)
    /// instead of being applied again.
    ///
    /// Store the effects of a [timer](RawStateMachine::on_timer) with the next command or commit,
    /// whichever comes first. Reset the index to zero in [`restore`](RawStateMachine::restore), and
    /// when you restore a backup.
    fn applied_index(&self) -> Option<u64> {
        None
    }

    /// Returns a [`Stager`], which lets a large snapshot be written to disk only once. Without a
    /// stager, the library first saves an incoming snapshot and then
    /// [restores](RawStateMachine::restore) it.
    fn stager(&self) -> Option<Arc<dyn Stager>> {
        None
    }
}

/// The [kind](RawStateMachine::Kind) of a state machine that is rebuilt from a snapshot and the
/// log at every start.
#[derive(Debug)]
pub enum InMemory {}

/// The [kind](RawStateMachine::Kind) of a [`DurableStateMachine`].
#[derive(Debug)]
pub enum Durable {}

/// A kind of state machine: [`InMemory`] or [`Durable`]. This trait is sealed.
// The library uses all kinds through these methods, whose defaults are for `InMemory`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a valid `Kind` for `{M}`",
    note = "use `InMemory`, or use `Durable` and implement `DurableStateMachine` for `{M}`"
)]
pub trait Kind<M: RawStateMachine>: Sealed<M> {
    /// Whether the state machine is only a placeholder, because the replica is a witness.
    #[doc(hidden)]
    const IS_WITNESS: bool = false;
    /// Whether the state machine stores its state on disk.
    #[doc(hidden)]
    const IS_DURABLE: bool = false;

    /// Calls [`DurableStateMachine::commit`].
    ///
    /// # Errors
    ///
    /// Returns any error from the state machine.
    #[doc(hidden)]
    fn commit(_: &mut M, _: LogId, _: &LibraryState) -> io::Result<()> {
        Ok(())
    }

    /// Calls [`DurableStateMachine::last_persisted`], or returns `None` if the state is in memory. A
    /// new store is at the zero position.
    #[doc(hidden)]
    fn last_persisted(_: &M) -> Option<(LogId, LibraryState)> {
        None
    }

    /// Calls [`DurableStateMachine::is_empty`].
    ///
    /// # Errors
    ///
    /// Returns any error from the state machine.
    #[doc(hidden)]
    fn is_empty(_: &M) -> io::Result<bool> {
        Ok(true)
    }

    /// Calls [`DurableStateMachine::sync`].
    ///
    /// # Errors
    ///
    /// Returns any error from the state machine.
    #[doc(hidden)]
    fn sync(_: &mut M) -> io::Result<()> {
        Ok(())
    }

    /// Calls [`DurableStateMachine::applied_index`].
    #[doc(hidden)]
    fn applied_index(_: &M) -> Option<u64> {
        None
    }

    /// Calls [`DurableStateMachine::stager`].
    #[doc(hidden)]
    fn stager(_: &M) -> Option<Arc<dyn Stager>> {
        None
    }
}

/// Prevents applications from implementing [`Kind`], so that it can get more methods.
pub trait Sealed<M> {}

impl<M> Sealed<M> for InMemory {}
impl<M: DurableStateMachine> Sealed<M> for Durable {}

impl<M: RawStateMachine> Kind<M> for InMemory {}

impl<M: DurableStateMachine> Kind<M> for Durable {
    const IS_DURABLE: bool = true;

    fn commit(machine: &mut M, position: LogId, library: &LibraryState) -> io::Result<()> {
        machine.commit(position, library)
    }

    fn last_persisted(machine: &M) -> Option<(LogId, LibraryState)> {
        Some(machine.last_persisted().unwrap_or_default())
    }

    fn is_empty(machine: &M) -> io::Result<bool> {
        machine.is_empty()
    }

    fn sync(machine: &mut M) -> io::Result<()> {
        machine.sync()
    }

    fn applied_index(machine: &M) -> Option<u64> {
        machine.applied_index()
    }

    fn stager(machine: &M) -> Option<Arc<dyn Stager>> {
        machine.stager()
    }
}

/// An owned, consistent view of a state machine. The view is written out while the state machine
/// continues to apply commands.
pub trait Snapshot: Send + 'static {
    /// Writes the whole state in the format that [`RawStateMachine::restore`] reads.
    ///
    /// This method is called again to resume an interrupted transfer. If the second call writes
    /// different bytes, the transfer restarts from the beginning.
    ///
    /// # Errors
    /// Any error, including an error from `out`, abandons the snapshot. Writes to `out` fail when
    /// the replica stops, so return write errors promptly.
    fn write_to(&mut self, out: &mut dyn io::Write) -> io::Result<()>;
}

impl Snapshot for Vec<u8> {
    fn write_to(&mut self, out: &mut dyn io::Write) -> io::Result<()> {
        out.write_all(self)
    }
}

/// Writes an incoming snapshot directly in a durable state machine's own format, next to the
/// current state.
///
/// Unlike the transfer of a saved snapshot, the transfer of a staged snapshot starts over if the
/// replica restarts.
pub trait Stager: Send + Sync + 'static {
    /// Durably stores the snapshot at `position`, and returns a short name for the stored data.
    /// This method runs on its own thread, for one snapshot at a time, and must not change the
    /// current state. It may be called again for the same position, so each call needs its own
    /// name.
    ///
    /// [`RawStateMachine::restore`] later receives that name instead of the snapshot, possibly
    /// after a restart. If the data is missing or corrupt by then, `restore` must change nothing
    /// and fail with [`io::ErrorKind::NotFound`]. The replica may also catch up without restoring
    /// this snapshot, so delete the data once
    /// [`last_persisted`](DurableStateMachine::last_persisted) has reached `position`.
    ///
    /// # Errors
    /// Delete any partial data before returning an error. The replica continues to run, and the
    /// snapshot is sent again.
    fn stage(&self, position: LogId, snapshot: &mut dyn io::Read) -> io::Result<Vec<u8>>;
}

/// The library's own state at a log index, such as the membership and the sessions. A durable
/// state machine stores these opaque bytes with its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LibraryState(pub Bytes);
