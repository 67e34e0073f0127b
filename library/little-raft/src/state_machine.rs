//! The trait that a user implements: the state machine to replicate.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
pub use little_raft_core::Question;
use little_raft_core::{Codec, Position, ReplicaId};

/// One committed command on its way into a [`StateMachine`].
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The entry's position in the log.
    pub position: Position,
    /// The command, as it was proposed.
    pub command: &'a Bytes,
    /// When the leader appended it, in nanoseconds since 1970. It is the same on every replica, and never goes back along the log.
    /// Use this where you would have asked a clock.
    ///
    /// It goes at the pace of a monotonic clock, also from one leader to the next. If a wall clock jumps, it follows by at most
    /// a tenth of the time that passes. Only when a whole group starts does it begin at the wall clock.
    pub time: u64,
}

impl<'a> Entry<'a> {
    /// A command as the log would hand it over, for tests of a state machine; `time` in nanoseconds since 1970.
    pub fn new(position: Position, time: u64, command: &'a Bytes) -> Self {
        Self {
            position,
            command,
            time,
        }
    }
}

/// The state machine to replicate.
///
/// Every replica applies the same commands in the same order, so `apply` must be deterministic: the same state and
/// command give the same result and the same new state. No clocks (use [`Entry::time`]), no randomness, no iteration
/// over hash maps.
///
/// A machine in memory implements the first three methods. It is rebuilt from the newest snapshot and the log when the
/// replica starts. A machine with durable storage of its own implements [`commit`](Self::commit) and
/// [`durable`](Self::durable) as well, and continues where it was.
pub trait StateMachine: Send + 'static {
    /// The answer to a command.
    type Response: Send + 'static;
    /// See [`Snapshot`].
    type Snapshot: Snapshot;

    /// Applies one committed command: on every replica, and again after a restart, so send no mail from here.
    ///
    /// It runs on a thread of the replica, as reads do. Don't wait there for a replica: that would wait for itself.
    ///
    /// A panic stops the replica, and all others that come to this command, at each start again: answer a bad command
    /// with an error. An operator can [skip](crate::skip) such a command. A newer program must apply the old commands as
    /// the old one did, and get new ones only once it runs everywhere.
    fn apply(&mut self, entry: Entry<'_>) -> Self::Response;

    /// Applies one committed command, or reports an I/O error. A replica calls only this method,
    /// which by default calls [`apply`](Self::apply). Override it if applying reads or writes
    /// files: a panic on a full disk would make a valid command look like a poison entry.
    ///
    /// # Errors
    /// An error pauses applying on this replica, and the same command is retried with backoff until
    /// it succeeds or the replica stops. A failed attempt must therefore be safe to repeat.
    /// [`Status::apply_error`](crate::Status::apply_error) describes the pause.
    ///
    /// [`io::ErrorKind::InvalidData`] means that the local state is corrupt, and stops the replica.
    /// No error allows the entry to be [skipped](crate::skip).
    fn try_apply(&mut self, entry: Entry<'_>) -> io::Result<Self::Response> {
        Ok(self.apply(entry))
    }

    /// An owned, consistent view of the state as it is now. Called between two commands, so it should be cheap
    /// (a clone of an `Arc`, a read transaction); it is written out in the background.
    ///
    /// # Errors
    /// An error is reported and no snapshot taken; the replica goes on.
    fn snapshot(&self) -> io::Result<Self::Snapshot>;

    /// A view that is sent to one replica, and never saved here. By default it is a [`snapshot`](Self::snapshot).
    ///
    /// A machine of many files may leave out those that the recipient has. It must find out by itself which ones these are. The recipient
    /// may lose them before the view arrives, so its [`Stager`] must refuse a view that leaves out too much. `apps/sql` does all this.
    ///
    /// # Errors
    /// An error is reported and no snapshot sent; the replica goes on.
    fn snapshot_for(&self, recipient: ReplicaId) -> io::Result<Self::Snapshot> {
        let _ = recipient;
        self.snapshot()
    }

    /// Replaces the whole state by what [`Snapshot::write_to`] wrote, here or on another replica.
    ///
    /// # Errors
    /// A full disk is retried as in [`commit`](Self::commit), and any other error stops the
    /// replica. The state must then be the old one or be refused at the next start.
    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()>;

    /// For durable machines: makes all that was applied (or restored) up to `upto` take effect atomically, together
    /// with `upto` and `library`. Called at the end of each batch; responses are released after it. It need not
    /// flush: what it stored may be lost in a crash, but only as a whole, from the end, and visible in
    /// [`durable`](Self::durable). `library/examples/durable.rs` is a whole one.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] and [`io::ErrorKind::QuotaExceeded`] pause a running replica
    /// as in [`try_apply`](Self::try_apply), so the call must be safe to repeat after them. Any
    /// other error stops the replica, because a failed fsync must not be retried.
    fn commit(&mut self, upto: Position, library: &LibraryState) -> io::Result<()> {
        let _ = (upto, library);
        Ok(())
    }

    /// For durable machines: what survives a crash at this moment, as handed to [`commit`](Self::commit). The log is
    /// kept from there on. `None` for a machine in memory.
    ///
    /// The writes of a killed process may be in the system's memory only: flush the file when you open it, and its name, too.
    fn durable(&self) -> Option<(Position, LibraryState)> {
        None
    }

    /// For durable machines with much data: takes the snapshots of other replicas while they arrive, so that they are written only
    /// once. Without it, a snapshot is saved first, and then [restored](Self::restore).
    fn stager(&self) -> Option<Arc<dyn Stager>> {
        None
    }

    /// The time at which the machine wants to be [woken](Self::wake), in nanoseconds since 1970; `None` for never. It is asked after
    /// each batch of commands. So leases and timers need no thread of their own.
    ///
    /// ```
    /// # use std::collections::BTreeSet;
    /// # use std::io::{self, Read};
    /// # use little_raft::{Entry, StateMachine};
    /// /// Promises that end by themselves after a second.
    /// #[derive(Default)]
    /// struct Leases(BTreeSet<u64>);
    ///
    /// impl StateMachine for Leases {
    /// #   type Response = ();
    /// #   type Snapshot = Vec<u8>;
    /// #   fn snapshot(&self) -> io::Result<Vec<u8>> { Ok(Vec::new()) }
    /// #   fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> { Ok(()) }
    ///     fn apply(&mut self, entry: Entry<'_>) {
    ///         self.0.insert(entry.time + 1_000_000_000);
    ///     }
    ///     fn wake_at(&self) -> Option<u64> {
    ///         self.0.first().copied()
    ///     }
    ///     fn wake(&mut self, entry: Entry<'_>) {
    ///         self.0.retain(|end| *end > entry.time);
    ///     }
    /// }
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = little_raft::Replica::builder(1).members([(1, "")])
    /// #     .storage(little_raft::builtin::MemoryStorage::new())
    /// #     .cluster(little_raft::builtin::MemoryCluster::new().link(1)).start(Leases::default())?;
    /// replica.propose("a lease").wait()?;
    /// while replica.read(|leases| leases.0.len()).wait()? > 0 {
    ///     std::thread::sleep(std::time::Duration::from_millis(50));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    fn wake_at(&self) -> Option<u64> {
        None
    }

    /// The time that [`wake_at`](Self::wake_at) has named has come. This is called on all replicas at the same place of the log, so
    /// all that holds for [`apply`](Self::apply) holds here. [`Entry::time`] is that time or a later one, and the command is empty.
    ///
    /// It cannot report an I/O error, so leave any writes to [`commit`](Self::commit).
    fn wake(&mut self, entry: Entry<'_>) {
        let _ = entry;
    }

    /// Answers a question that a replica asks its leader beside the log, with [`Replica::ask_leader`](crate::Replica::ask_leader).
    /// Only the leader's machine is asked, so it may answer from memory that is not replicated, for example when it last heard of
    /// a client. [`Question::term`] rises with each leader: what an earlier one remembered is gone.
    ///
    /// It runs between two commands, as reads do: be quick.
    fn answer(&self, question: &Question) -> Bytes {
        let _ = question;
        Bytes::new()
    }

    /// How responses become bytes and back, the same on all replicas and in later versions. Needed for
    /// [sessions](crate::Session), which answer a retry with the first attempt's response, on whatever replica and
    /// after whatever restart.
    fn response_codec() -> Option<ResponseCodec<Self::Response>> {
        None
    }

    /// Whether this version of the machine knows a command. A replica asks before it proposes one that comes from a
    /// [client](crate::Client): that may be newer, and who can't read a command must panic in [`apply`](Self::apply). By default, all
    /// are known.
    fn knows(command: &Bytes) -> bool {
        let _ = command;
        true
    }

    /// Whether this type stands for the state machine that a [witness](crate::Witness) doesn't have.
    #[doc(hidden)]
    fn is_witness() -> bool {
        false
    }

    /// A digest of the whole state, the same on all replicas at one index; best kept up to date as commands are applied,
    /// since it is taken between two commands. Replicas compare theirs
    /// [now and then](crate::Builder::digest_interval), and who differs from a majority stops, with
    /// [`StopReason::Diverged`](crate::error::StopReason::Diverged).
    ///
    /// ```
    /// # use std::io::{self, Read};
    /// # use little_raft::{Bytes, Entry, Position, StateMachine};
    /// #[derive(Default)]
    /// struct Names {
    ///     names: Vec<Bytes>,
    ///     digest: u64, // belongs into the snapshot, too
    /// }
    ///
    /// impl StateMachine for Names {
    /// #   type Response = ();
    /// #   type Snapshot = Vec<u8>;
    /// #   fn snapshot(&self) -> io::Result<Vec<u8>> { Ok(Vec::new()) }
    /// #   fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> { Ok(()) }
    ///     fn apply(&mut self, entry: Entry<'_>) {
    ///         for byte in entry.command {
    ///             self.digest = self.digest.rotate_left(5) ^ u64::from(*byte);
    ///         }
    ///         self.names.push(entry.command.clone());
    ///     }
    ///     fn digest(&self) -> Option<u64> {
    ///         Some(self.digest)
    ///     }
    /// }
    ///
    /// let (mut here, mut there) = (Names::default(), Names::default());
    /// here.apply(Entry::new(Position::new(1, 1), 0, &"Ada".into()));
    /// assert_ne!(here.digest(), there.digest());
    /// there.apply(Entry::new(Position::new(1, 1), 0, &"Ada".into()));
    /// assert_eq!(here.digest(), there.digest());
    /// ```
    fn digest(&self) -> Option<u64> {
        None
    }
}

/// How a response becomes bytes and back.
///
/// ```
/// # use little_raft::Bytes;
/// # use little_raft::state_machine::ResponseCodec;
/// let numbers: ResponseCodec<u64> = ResponseCodec::new();
/// let nothing: ResponseCodec<()> = ResponseCodec::with(|()| Bytes::new(), |_| Some(()));
/// # let _ = (numbers, nothing);
/// ```
pub struct ResponseCodec<R> {
    pub(crate) encode: fn(&R) -> Bytes,
    pub(crate) decode: fn(Bytes) -> Option<R>,
}

impl<R> ResponseCodec<R> {
    /// Your own two functions. `decode` gives back what `encode` was given, or `None` for bytes that it never made.
    pub const fn with(encode: fn(&R) -> Bytes, decode: fn(Bytes) -> Option<R>) -> Self {
        Self { encode, decode }
    }
}

impl<R: Codec> ResponseCodec<R> {
    /// For responses that the library knows how to encode: numbers, texts, bytes, and options, results and lists of
    /// them; or yours, if you implement [`Codec`] for it.
    pub const fn new() -> Self {
        Self::with(R::to_bytes, |bytes| R::from_bytes(bytes).ok())
    }
}

impl<R: Codec> Default for ResponseCodec<R> {
    fn default() -> Self {
        Self::new()
    }
}

/// An owned, consistent view of a state machine, written out while the machine goes on.
pub trait Snapshot: Send + 'static {
    /// Writes the whole state, in a form that [`StateMachine::restore`] reads. It may be called again: to go on with a
    /// follower where its connection broke. A view that then writes other bytes costs a transfer from the beginning.
    ///
    /// # Errors
    /// The errors of `out`, which end the snapshot.
    fn write_to(&mut self, out: &mut dyn io::Write) -> io::Result<()>;
}

/// Bytes are their own view.
impl Snapshot for Vec<u8> {
    fn write_to(&mut self, out: &mut dyn io::Write) -> io::Result<()> {
        out.write_all(self)
    }
}

/// Writes a snapshot that arrives in the form in which a durable machine keeps its state, beside the present state.
///
/// Unlike a saved snapshot, a staged one begins anew if the replica is restarted while it arrives.
pub trait Stager: Send + Sync + 'static {
    /// Reads what [`Snapshot::write_to`] wrote at `position`, stores it durably, and returns a short name for it. It runs on a thread
    /// of its own, for one snapshot at a time, and must not change the machine's state.
    ///
    /// [`StateMachine::restore`] later gets that name in place of the snapshot, perhaps after a restart. If the data is gone or damaged
    /// by then, it must change nothing, and fail with [`io::ErrorKind::NotFound`]. The replica may also catch up in another way. So
    /// remove the data once the machine is [committed](StateMachine::commit) at `position` or later.
    ///
    /// # Errors
    /// The errors of `snapshot`, and your own. Leave nothing behind then. The replica goes on, and the snapshot is sent again.
    fn stage(&self, position: Position, snapshot: &mut dyn io::Read) -> io::Result<Vec<u8>>;
}

/// The library's own state at a point of the log: the members, and the responses kept for sessions. A durable machine stores it
/// with its own state, and does not look into it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LibraryState(pub Bytes);
