//! All that entries change, in the same way on every replica: the state machine, and what the library keeps beside it.

use crate::machine::sessions::library_state;
use crate::raw::Kind;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use little_raft_core::{Base, Codec, Entry as LogEntry, EntryKind, Position, ReplicaId};

use crate::context::{Context, to_unix_nanos};
use crate::entry_id::EntryId;
use crate::error::{ProposeError, StopReason, StorageError};
use crate::machine::digests::{DigestCommand, DigestReport, Digests};
use crate::machine::retry::{Retry, is_disk_full, is_not_corruption};
use crate::machine::sessions::{SessionCommand, Sessions};
use crate::machine::skips::SkipCommand;
use crate::machine::versions::Versions;
use crate::raw::RawStateMachine;
use crate::session::Once;
use crate::snapshots::pieces::{self, FullSnapshot};
use crate::waiting::outcome::{Ended, Outcome};

/// How many rejected session commands are remembered for subscribers.
const REJECTED_MAX: usize = 1 << 16;

/// The replicated state.
pub struct Replicated<M> {
    /// The user's part.
    pub machine: M,
    /// The position of the last applied entry, and the membership there.
    at: Base,
    sessions: Sessions,
    sessions_max: usize,
    digests: Digests,
    /// A digest that nobody was told of yet.
    digest_report: Option<DigestReport>,
    is_durable: bool,
    /// The entries that the group has decided to skip.
    pub(super) to_skip: Vec<EntryId>,
    /// The entry whose commands the machine is applying.
    pub(super) applying: Option<EntryId>,
    pub(super) retry: Retry,
    /// The indices of the latest session commands that were rejected since startup.
    pub(super) rejected: BTreeSet<u64>,
}

impl<M: RawStateMachine> Replicated<M> {
    /// The state at `at`, which keeps no more than `sessions_max` sessions.
    pub fn new(machine: M, at: Base, sessions: Sessions, sessions_max: usize) -> Self {
        Self {
            is_durable: M::Kind::durable(&machine).is_some(),
            machine,
            at,
            sessions,
            sessions_max,
            digests: Digests::default(),
            digest_report: None,
            to_skip: Vec::new(),
            applying: None,
            retry: Retry::default(),
            rejected: BTreeSet::new(),
        }
    }

    /// The last index at which a majority had the same digest as this replica, kept up to date. Zero means none.
    pub fn last_matching_digest(&self) -> Arc<AtomicU64> {
        self.digests.last_matching_digest()
    }

    /// A digest of the state that the others are to be told.
    pub fn take_digest_report(&mut self) -> Option<DigestReport> {
        self.digest_report.take()
    }

    /// Whether the replicas have anything to compare.
    pub fn is_comparison_due(&self) -> bool {
        self.digests.is_comparison_due()
    }

    /// The index of the last entry that was skipped, or zero.
    pub fn last_skipped(&self) -> u64 {
        self.sessions.last_skipped()
    }

    /// The time of the last command, in nanoseconds since 1970.
    pub fn time(&self) -> u64 {
        self.sessions.time()
    }

    /// The cluster version, and the progress of an upgrade.
    pub fn versions(&self) -> &Versions {
        &self.sessions.versions
    }

    /// Checks that this binary supports the cluster version.
    ///
    /// # Errors
    /// If it is too old. The state must not be used then.
    pub fn check_version(&self) -> Result<(), StopReason> {
        let cluster_version = self.versions().cluster();
        let binary_version = M::Kind::version(&self.machine);
        if cluster_version > binary_version {
            return Err(StopReason::BinaryTooOld {
                binary_version,
                cluster_version,
            });
        }
        Ok(())
    }

    /// The time of the state machine's timer, in nanoseconds since 1970.
    pub fn wake_at(&self) -> Option<u64> {
        self.machine.wake_at().map(to_unix_nanos)
    }

    /// Whether the machine keeps itself.
    pub fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// The position of the last applied entry.
    pub fn position(&self) -> Position {
        self.at.position
    }

    /// The position of the last applied entry, and the membership there.
    pub fn base(&self) -> Base {
        self.at.clone()
    }

    /// A view of all of it.
    ///
    /// # Errors
    /// The machine's.
    pub fn snapshot(&self) -> io::Result<FullSnapshot<M::Snapshot>> {
        Ok(self.with_sessions(self.machine.snapshot()?))
    }

    /// A view of all that this replica needs.
    ///
    /// # Errors
    /// The machine's.
    pub fn snapshot_for(&self, to: ReplicaId) -> io::Result<FullSnapshot<M::Snapshot>> {
        Ok(self.with_sessions(M::Kind::snapshot_for(&self.machine, to)?))
    }

    fn with_sessions(&self, view: M::Snapshot) -> FullSnapshot<M::Snapshot> {
        let sessions = self.sessions.to_bytes();
        FullSnapshot { sessions, view }
    }

    /// For a durable machine: what was applied takes effect.
    ///
    /// # Errors
    /// The machine's.
    pub fn commit(&mut self) -> Result<(), StopReason> {
        if !self.is_durable {
            return Ok(());
        }
        let library = library_state(&self.at, &self.sessions);
        let position = self.at.position;
        let commit = || M::Kind::commit(&mut self.machine, position, &library);
        let committed = self.retry.run(position.index, is_disk_full, commit);
        committed.map_err(write_failed)
    }

    /// Rule 10: a snapshot is installed whole, and never rolls the state back. `open` is called
    /// once for each attempt.
    ///
    /// # Errors
    /// If the stream is damaged, and those of the machine. The state must not be used then.
    ///
    /// # Panics
    /// If the snapshot is older than the state.
    pub fn install<R: Read + Send + 'static>(
        &mut self,
        base: &Base,
        open: impl Fn() -> Result<R, StorageError>,
    ) -> Result<(), StopReason> {
        let (new, old) = (base.position, self.at.position);
        assert!(
            new.index >= old.index,
            "a snapshot at {new} would roll back a machine at {old}"
        );
        // Only the state machine's errors are retried. Those of the storage keep their type.
        let restore = || match open() {
            Ok(stream) => pieces::restore(&mut self.machine, stream).map(Ok),
            Err(error) => Ok(Err(error)),
        };
        let restored = self.retry.run(new.index, is_disk_full, restore);
        self.sessions = restored.map_err(machine_failed)??;
        self.check_version()?;
        self.at = base.clone();
        self.digests.forget();
        self.commit()
    }

    /// Applies the next entry. Nothing comes of one that nobody proposed.
    ///
    /// # Errors
    /// If the entry is not what was proposed, or is of another version.
    ///
    /// # Panics
    /// If it is not the next.
    pub fn apply(&mut self, entry: &LogEntry) -> Result<Option<Ended<M::Response>>, StopReason> {
        let new = entry.position;
        assert!(
            new.index == self.at.position.index + 1,
            "the entry after {} must be applied next, not {new}",
            self.at.position
        );
        if crc32c::crc32c(&entry.payload) != entry.checksum {
            return Err(StopReason::Storage(
                format!("the command at {new} is not what was proposed: its checksum differs; replace this replica's data from its peers").into(),
            ));
        }
        let decoded = self.sessions.versions.apply(entry);
        decoded.ok_or_else(|| unreadable("membership or version", new))?;
        self.check_version()?;
        self.at.advance(new);
        if entry.kind != EntryKind::Digest {
            self.digests.state_changed();
        }
        if self.to_skip.contains(&EntryId::of(entry)) {
            self.sessions.skip(new.index, once_of(entry));
            return Ok(Some(Err(ProposeError::Skipped)));
        }
        Ok(match entry.kind {
            EntryKind::Noop | EntryKind::Version => None,
            EntryKind::Membership => {
                let membership = entry.membership();
                self.at.membership = membership.ok_or_else(|| unreadable("membership", new))?;
                None
            }
            EntryKind::Session => Some(self.apply_session(entry)?),
            EntryKind::Digest => {
                self.compare(entry)?;
                None
            }
            EntryKind::Wake => {
                let time = self.sessions.tell_time(entry.time);
                // Another one may have come for the same time.
                if self.wake_at().is_some_and(|at| at <= time) {
                    let context = Context::at(new, time, self.versions().cluster());
                    self.machine.wake(&context);
                }
                None
            }
            EntryKind::Skip => {
                self.check_skipped(entry)?;
                None
            }
            EntryKind::Command => {
                let response = self.apply_command(entry, &entry.payload)?;
                Some(Ok(Outcome::Response(response)))
            }
        })
    }

    fn apply_command(
        &mut self,
        entry: &LogEntry,
        payload: &Bytes,
    ) -> Result<M::Response, StopReason> {
        let time = self.sessions.tell_time(entry.time);
        let context = Context::at(entry.position, time, self.versions().cluster());
        let attempt = || {
            self.applying = Some(EntryId::of(entry));
            let command = (M::COMMAND_ENCODING.decode)(payload).map_err(needs_upgrade);
            let response = command.and_then(|command| self.machine.apply(command, &context));
            self.applying = None;
            response
        };
        let response = self.retry.run(context.index, is_not_corruption, attempt);
        response.map_err(write_failed)
    }

    /// Stops a replica that has applied an entry which the group skips.
    fn check_skipped(&self, entry: &LogEntry) -> Result<(), StopReason> {
        let command = SkipCommand::from_bytes(entry.payload.clone());
        match command.map_err(|_| unreadable("skip", entry.position))? {
            SkipCommand::Decide(entry) if !self.sessions.has_skipped(entry.position.index) => {
                Err(StopReason::NotSkipped { entry })
            }
            _ => Ok(()),
        }
    }

    fn compare(&mut self, entry: &LogEntry) -> Result<(), StopReason> {
        let index = entry.position.index;
        let command = DigestCommand::from_bytes(entry.payload.clone());
        match command.map_err(|_| unreadable("digest", entry.position))? {
            DigestCommand::Take => {
                let digest = self.machine.digest();
                self.digest_report = digest.map(|digest| DigestReport { index, digest });
                match self.digest_report {
                    Some(report) => self.digests.take(report),
                    None => self.digests.forget(),
                }
                Ok(())
            }
            DigestCommand::Report(by, report) => {
                let voters = &self.at.membership;
                match self.digests.has_differed(by, report, voters) {
                    true => Err(StopReason::Diverged {
                        index: report.index,
                    }),
                    false => Ok(()),
                }
            }
        }
    }

    fn apply_session(&mut self, entry: &LogEntry) -> Result<Ended<M::Response>, StopReason> {
        let position = entry.position;
        let command = SessionCommand::from_bytes(entry.payload.clone());
        match command.map_err(|_| unreadable("session command", position))? {
            SessionCommand::Register => {
                self.sessions.register(position.index, self.sessions_max);
                Ok(Ok(Outcome::Session(position.index)))
            }
            SessionCommand::Once(once, payload) => self.apply_once(entry, once, &payload),
        }
    }

    /// Thesis, section 6.3: the first attempt is applied, and a later one answered as the first was.
    fn apply_once(
        &mut self,
        entry: &LogEntry,
        once: Once,
        payload: &Bytes,
    ) -> Result<Ended<M::Response>, StopReason> {
        let (position, checksum) = (entry.position, crc32c::crc32c(payload));
        let codec = M::RESPONSE_ENCODING.ok_or_else(no_codec)?;
        match self.sessions.attempt(position.index, once, checksum) {
            Err(error) => {
                self.rejected.insert(position.index);
                if self.rejected.len() > REJECTED_MAX {
                    self.rejected.pop_first();
                }
                Ok(Err(error))
            }
            Ok(Some(kept)) => {
                let response = kept.and_then(|kept| (codec.decode)(&kept).ok());
                let number = once.number;
                Ok(response
                    .map(Outcome::Response)
                    .ok_or(ProposeError::Settled { number }))
            }
            Ok(None) => {
                let response = self.apply_command(entry, payload)?;
                // A response that cannot be encoded must not stop the cluster.
                let kept = (codec.encode)(&response).ok();
                self.sessions.answered(once, checksum, kept);
                Ok(Ok(Outcome::Response(response)))
            }
        }
    }
}

/// Returns the name that an entry's command has in its session.
fn once_of(entry: &LogEntry) -> Option<Once> {
    match (
        entry.kind,
        SessionCommand::from_bytes(entry.payload.clone()),
    ) {
        (EntryKind::Session, Ok(SessionCommand::Once(once, ..))) => Some(once),
        _ => None,
    }
}

/// The proposing replica has decoded the command, so this replica's binary must be older.
fn needs_upgrade(error: io::Error) -> io::Error {
    let message = format!("cannot decode the command, so this replica needs an upgrade: {error}");
    io::Error::new(io::ErrorKind::Unsupported, message)
}

fn no_codec() -> StopReason {
    StopReason::Machine(
        "a session is used, but this state machine has no `RESPONSE_ENCODING`".into(),
    )
}

fn unreadable(what: &str, position: Position) -> StopReason {
    let text = format!(
        "the {what} at {position} can't be read: it was written by a newer version, or is damaged"
    );
    StopReason::Storage(text.into())
}

/// Returns the stop reason for an error of `apply` or `commit`.
fn write_failed(error: io::Error) -> StopReason {
    match is_not_corruption(&error) {
        true => machine_failed(error),
        false => StopReason::DamagedState(error.to_string().into()),
    }
}

fn machine_failed(error: io::Error) -> StopReason {
    StopReason::Machine(error.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::Snapshot;

    /// The time of the last command.
    struct Clock(u64);

    use crate::{Context, encoding::Encoding, raw::InMemory};
    impl RawStateMachine for Clock {
        type Kind = InMemory;
        type Command = Bytes;
        type Response = ();
        type Snapshot = Vec<u8>;

        const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

        fn apply(&mut self, _: Bytes, context: &Context) -> io::Result<()> {
            self.0 = to_unix_nanos(context.time);
            Ok(())
        }
        fn snapshot(&self) -> io::Result<Vec<u8>> {
            Ok(Vec::new())
        }
        fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
            Ok(())
        }
    }

    fn command(index: u64, time: u64) -> LogEntry {
        LogEntry {
            position: Position::new(index, 1),
            proposal: 0,
            kind: EntryKind::Command,
            time,
            checksum: 0,
            payload: Bytes::new(),
        }
    }

    /// A replica whose committed entries differ notices it by the terms.
    #[test]
    fn a_snapshot_says_where_its_terms_began() {
        let mut state = Replicated::new(Clock(0), Base::default(), Sessions::default(), 1);
        let positions = [(1, 1), (2, 1), (3, 4)].map(|(index, term)| Position::new(index, term));
        for position in positions {
            let entry = LogEntry {
                position,
                ..command(0, 0)
            };
            state.apply(&entry).expect("it is applied");
        }
        assert_eq!(state.base().terms, [positions[0], positions[2]]);
    }

    /// A leader whose log begins with a snapshot, and whose wall clock is behind, gives its entries earlier times.
    #[test]
    fn time_never_goes_back_for_a_state_machine() {
        let new = || Replicated::new(Clock(0), Base::default(), Sessions::default(), 1);
        let (mut one, mut other) = (new(), new());
        one.apply(&command(1, 900)).expect("it is applied");
        let (mut stream, view) = (Vec::new(), one.snapshot());
        let written = view.and_then(|mut view| view.write_to(&mut stream));
        written.expect("it is in memory");
        let installed = other.install(&one.base(), || Ok(io::Cursor::new(stream.clone())));
        installed.expect("it is whole");
        for replica in [&mut one, &mut other] {
            replica.apply(&command(2, 500)).expect("it is applied");
            assert_eq!(replica.machine.0, 900);
        }
    }
}
