//! The state that entries modify identically on every replica: the state machine and the library's
//! own metadata.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use littleraft_core::{Codec, Entry as LogEntry, EntryKind, LogId, ReplicaId, SnapshotMeta};

use crate::callback::read_only;
use crate::context::{Context, to_unix_nanos};
use crate::error::{INCOMPATIBLE_HINT, ProposeError, REJOIN_HINT, StopReason, StorageError};
use crate::machine::digests::{DigestCommand, DigestMismatch, DigestReport, Digests};
use crate::machine::retry::{Retry, is_disk_full, is_not_corruption, is_transient};
use crate::raw::{Kind, RawStateMachine};
use crate::requests::outcome::{Outcome, ProposalResult};
use crate::session::RequestId;
use crate::session::table::{SessionCommand, Sessions, library_state};
use crate::snapshots::stream::{self, FullSnapshot};

/// The replicated state.
pub struct Replicated<M> {
    /// The user's state machine.
    pub machine: M,
    /// The position of the last applied entry, and the membership at that position.
    at: SnapshotMeta,
    sessions: Sessions,
    max_sessions: usize,
    digests: Digests,
    /// The id of this process, if it takes part in digest comparisons.
    process: Option<u64>,
    stop_on_divergence: bool,
    /// A digest that has not been reported yet.
    digest_report: Option<DigestReport>,
    is_durable: bool,
    /// The last index that the state machine had stored by itself at startup. Up to that index,
    /// only the library's own state is replayed.
    stored_index: u64,
    /// Whether an entry has been applied since the last commit.
    has_uncommitted: bool,
    /// The index of the entry that is being applied.
    pub(super) applying: Option<u64>,
    pub(super) retry: Retry,
}

littleraft_core::impl_debug!(Replicated<M> { at });

impl<M: RawStateMachine> Replicated<M> {
    /// Creates the state at `at`, limited to `max_sessions` sessions.
    pub fn new(machine: M, at: SnapshotMeta, sessions: Sessions, max_sessions: usize) -> Self {
        Self {
            is_durable: M::Kind::last_persisted(&machine).is_some(),
            stored_index: M::Kind::applied_index(&machine).unwrap_or(0),
            machine,
            at,
            sessions,
            max_sessions,
            digests: Digests::default(),
            process: None,
            stop_on_divergence: false,
            digest_report: None,
            has_uncommitted: false,
            applying: None,
            retry: Retry::default(),
        }
    }

    /// Takes part in the digest comparisons that name `process`.
    pub fn compare_digests(&mut self, process: u64, stop_on_divergence: bool) {
        self.process = Some(process);
        self.stop_on_divergence = stop_on_divergence;
    }

    /// Returns the last comparison in which another replica had a different digest.
    pub fn digest_mismatch(&self) -> Option<DigestMismatch> {
        self.digests.last_mismatch
    }

    /// Returns a shared handle to the last index at which this replica's digest matched the digests
    /// of a majority. The index is zero if there has been no match.
    pub fn last_matching_digest(&self) -> Arc<AtomicU64> {
        self.digests.last_matching_digest()
    }

    /// Takes the digest that should be reported to the other replicas, if any.
    pub fn take_digest_report(&mut self) -> Option<DigestReport> {
        self.digest_report.take()
    }

    /// Returns whether a digest comparison is due.
    pub fn is_comparison_due(&self) -> bool {
        self.digests.is_comparison_due()
    }

    /// Returns the time of the last command, in nanoseconds since the Unix epoch.
    pub fn time(&self) -> u64 {
        self.sessions.time()
    }

    /// Returns the time of the state machine's timer, in nanoseconds since the Unix epoch.
    pub fn next_deadline(&self) -> Option<u64> {
        read_only("next_deadline", || self.timer()).ok().flatten()
    }

    fn timer(&self) -> Option<u64> {
        self.machine.next_deadline().map(to_unix_nanos)
    }

    /// Returns whether the state machine persists its own state.
    pub fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// Returns the position of the last applied entry.
    pub fn position(&self) -> LogId {
        self.at.position
    }

    /// Returns the last index whose effects the state machine shows, even during a replay.
    pub(super) fn visible_index(&self) -> u64 {
        self.at.position.index.max(self.stored_index)
    }

    /// Returns the position of the last applied entry, and the membership at that position.
    pub fn base(&self) -> SnapshotMeta {
        self.at.clone()
    }

    /// Returns a view of the whole state.
    ///
    /// # Errors
    ///
    /// Returns any error from the state machine.
    pub fn snapshot(&self) -> io::Result<FullSnapshot<M::Snapshot>> {
        self.check_replayed()?;
        Ok(self.with_sessions(self.machine.snapshot()?))
    }

    /// Returns a view of the state for sending to replica `to`.
    ///
    /// # Errors
    ///
    /// Returns any error from the state machine.
    pub fn snapshot_for(&self, to: ReplicaId) -> io::Result<FullSnapshot<M::Snapshot>> {
        self.check_replayed()?;
        Ok(self.with_sessions(M::Kind::snapshot_for(&self.machine, to)?))
    }

    /// Returns whether the state machine is ahead of the library's own state.
    fn is_replaying(&self) -> bool {
        self.at.position.index < self.stored_index
    }

    fn check_replayed(&self) -> io::Result<()> {
        if self.is_replaying() {
            return Err(io::Error::other("the log is still being replayed"));
        }
        Ok(())
    }

    /// Makes the last commit durable.
    pub(super) fn sync(&mut self) -> Result<(), StopReason> {
        M::Kind::sync(&mut self.machine).map_err(write_failed)
    }

    fn with_sessions(&self, view: M::Snapshot) -> FullSnapshot<M::Snapshot> {
        let sessions = self.sessions.to_bytes();
        FullSnapshot { sessions, view }
    }

    /// Commits the applied entries if the state machine is durable.
    ///
    /// # Errors
    ///
    /// Returns any error from the state machine.
    pub fn commit(&mut self) -> Result<(), StopReason> {
        self.has_uncommitted = false;
        if !self.is_durable || self.is_replaying() {
            return Ok(());
        }
        let library = library_state(&self.at, &self.sessions);
        let position = self.at.position;
        let commit = || M::Kind::commit(&mut self.machine, position, &library);
        let committed = self.retry.run(position.index, is_disk_full, commit);
        committed.map_err(write_failed)
    }

    /// Installs a snapshot atomically, without ever moving the state backwards. `open` is called
    /// once per attempt.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot is corrupt or the state machine fails. The state must not be used
    /// afterwards.
    ///
    /// # Panics
    ///
    /// Panics if the snapshot is older than the state.
    pub fn install<R: Read + Send + 'static>(
        &mut self,
        base: &SnapshotMeta,
        open: impl Fn() -> Result<R, StorageError>,
    ) -> Result<(), StopReason> {
        let (new, old) = (base.position, self.at.position);
        assert!(
            new.index >= old.index,
            "a snapshot at {new} would roll back a state machine at {old}"
        );
        // Only errors from the state machine are retried. Storage errors are returned unchanged.
        let restore = || match open() {
            Ok(stream) => stream::restore(&mut self.machine, stream).map(Ok),
            Err(error) => Ok(Err(error)),
        };
        let restored = self.retry.run(new.index, is_disk_full, restore);
        self.sessions = restored.map_err(machine_failed)??;
        (self.at, self.stored_index) = (base.clone(), 0);
        self.digests.forget();
        self.commit()
    }

    /// Applies the next entry, and returns the outcome for its proposer, or `None` for an internal
    /// entry.
    ///
    /// # Errors
    ///
    /// Fails if the entry does not match its checksum, or cannot be decoded.
    ///
    /// # Panics
    ///
    /// Panics if the entry does not directly follow the last applied one.
    pub fn apply(
        &mut self,
        entry: &LogEntry,
    ) -> Result<Option<ProposalResult<M::Response>>, StopReason> {
        let new = entry.position;
        assert!(
            new.index == self.at.position.index + 1,
            "expected the entry after {}, got {new}",
            self.at.position
        );
        if crc32c::crc32c(&entry.payload) != entry.checksum {
            return Err(StopReason::Storage(
                format!("the command at {new} does not match its checksum; {REJOIN_HINT}").into(),
            ));
        }
        // `digest` and `next_deadline` may read only committed data, and their results must not
        // depend on where a replica's batches end.
        if self.has_uncommitted && matches!(entry.kind, EntryKind::Digest | EntryKind::Wake) {
            self.commit()?;
        }
        self.has_uncommitted = true;
        self.at.advance_to(new);
        if entry.kind != EntryKind::Digest {
            self.digests.state_changed();
        }
        Ok(match entry.kind {
            EntryKind::Noop => None,
            EntryKind::Membership => {
                let membership = entry.membership();
                self.at.membership = membership.ok_or_else(|| unreadable("membership", new))?;
                self.restore_initial_state(entry)?;
                None
            }
            EntryKind::Session => Some(self.apply_session(entry)?),
            EntryKind::Digest => {
                self.compare(entry)?;
                None
            }
            EntryKind::Wake => {
                self.wake(entry);
                None
            }
            EntryKind::Command => {
                let response = self.apply_command(entry, &entry.payload)?;
                response.map(|response| Ok(Outcome::Response(response)))
            }
        })
    }

    /// Replaces whatever this binary's factory has returned. A durable state machine starts empty.
    fn restore_initial_state(&mut self, entry: &LogEntry) -> Result<(), StopReason> {
        if let Some(state) = entry.initial_state().filter(|_| !self.is_durable) {
            stream::restore(&mut self.machine, io::Cursor::new(state)).map_err(machine_failed)?;
        }
        Ok(())
    }

    fn wake(&mut self, entry: &LogEntry) {
        let time = self.sessions.advance_time(entry.time);
        self.applying = Some(entry.position.index);
        // An earlier wake entry may already have fired this timer.
        if entry.position.index > self.stored_index && self.timer().is_some_and(|at| at <= time) {
            let context = Context::at(entry.position, time);
            self.machine.on_timer(&context);
        }
        self.applying = None;
    }

    /// Returns the response, unless the state machine had already stored the command.
    fn apply_command(
        &mut self,
        entry: &LogEntry,
        payload: &Bytes,
    ) -> Result<Option<M::Response>, StopReason> {
        let time = self.sessions.advance_time(entry.time);
        if entry.position.index <= self.stored_index {
            return Ok(None);
        }
        let context = Context::at(entry.position, time);
        let attempt = || {
            self.applying = Some(entry.position.index);
            let command = (M::COMMAND_ENCODING.decode)(payload);
            let command = command.map_err(|error| undecodable(context.index, error));
            let response = command.and_then(|command| self.machine.apply(command, &context));
            self.applying = None;
            response
        };
        let response = self.retry.run(context.index, is_transient, attempt);
        response.map(Some).map_err(write_failed)
    }

    fn compare(&mut self, entry: &LogEntry) -> Result<(), StopReason> {
        let index = entry.position.index;
        let command = DigestCommand::from_bytes(entry.payload.clone());
        match command.map_err(|_| unreadable("digest", entry.position))? {
            DigestCommand::Take(processes) => {
                let is_named = self.process.is_some_and(|own| processes.contains(&own));
                let digest = || is_named.then(|| self.machine.digest())?;
                let digest = read_only("digest", digest).ok().flatten();
                self.digest_report = digest.map(|digest| DigestReport { index, digest });
                match self.digest_report {
                    Some(report) => self.digests.take(report),
                    None => self.digests.forget(),
                }
                Ok(())
            }
            DigestCommand::Report(by, report) => {
                let voters = &self.at.membership;
                if self.digests.has_diverged(by, report, voters) && self.stop_on_divergence {
                    Err(StopReason::Diverged {
                        index: report.index,
                    })
                } else {
                    Ok(())
                }
            }
        }
    }

    fn apply_session(
        &mut self,
        entry: &LogEntry,
    ) -> Result<ProposalResult<M::Response>, StopReason> {
        let position = entry.position;
        let command = SessionCommand::from_bytes(entry.payload.clone());
        match command.map_err(|_| unreadable("session command", position))? {
            SessionCommand::Register => {
                // The index alone would collide with the sessions of a rebuilt cluster.
                let id = position.index ^ self.at.membership.cluster;
                self.sessions
                    .register(id, position.index, self.max_sessions);
                Ok(Ok(Outcome::Session(id)))
            }
            SessionCommand::RequestId(request_id, payload) => {
                self.apply_once(entry, request_id, &payload)
            }
        }
    }

    /// Applies the first attempt of a command, and answers retries with the cached response (thesis
    /// §6.3).
    fn apply_once(
        &mut self,
        entry: &LogEntry,
        request_id: RequestId,
        payload: &Bytes,
    ) -> Result<ProposalResult<M::Response>, StopReason> {
        let (position, checksum) = (entry.position, crc32c::crc32c(payload));
        let codec = M::RESPONSE_ENCODING.ok_or_else(no_codec)?;
        match self.sessions.attempt(position.index, request_id, checksum) {
            Err(error) => Ok(Err(error)),
            Ok(Some(kept)) => {
                let decode = |kept| read_only("decode", || (codec.decode)(&kept)).ok()?.ok();
                let response = kept.and_then(decode);
                let number = request_id.number;
                Ok(response
                    .map(Outcome::Response)
                    .ok_or(ProposeError::ResponseDiscarded { number }))
            }
            Ok(None) => {
                let response = self.apply_command(entry, payload)?;
                // Ignore an encoding error, because a response that cannot be encoded must not stop
                // the cluster.
                let encode = |it| read_only("encode", || (codec.encode)(it)).ok()?.ok();
                self.sessions
                    .answered(request_id, checksum, response.as_ref().and_then(encode));
                let number = request_id.number;
                Ok(response
                    .map(Outcome::Response)
                    .ok_or(ProposeError::ResponseDiscarded { number }))
            }
        }
    }
}

/// Returns the error for a command that cannot be decoded. The proposing replica was able to decode
/// the command, so this replica must be running a different binary.
fn undecodable(index: u64, error: io::Error) -> io::Error {
    let message =
        format!("cannot decode the command in entry {index}: {error}; {INCOMPATIBLE_HINT}");
    io::Error::new(io::ErrorKind::Unsupported, message)
}

fn no_codec() -> StopReason {
    StopReason::Machine(
        "a command was proposed in a client session, but this state machine has no \
         `RESPONSE_ENCODING`, which sessions require"
            .into(),
    )
}

fn unreadable(what: &str, position: LogId) -> StopReason {
    let text = format!(
        "cannot decode the {what} at {position}: it is corrupt, or was written by a newer version"
    );
    StopReason::Storage(text.into())
}

/// Returns the stop reason for an error from `apply` or `commit`.
fn write_failed(error: io::Error) -> StopReason {
    if is_not_corruption(&error) {
        machine_failed(error)
    } else {
        StopReason::CorruptState(error.to_string().into())
    }
}

fn machine_failed(error: io::Error) -> StopReason {
    StopReason::Machine(error.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::Snapshot;

    /// A state machine that stores the time of the last command.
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
            position: LogId::new(index, 1),
            proposal: 0,
            kind: EntryKind::Command,
            time,
            checksum: 0,
            payload: Bytes::new(),
        }
    }

    /// Replicas use the term boundaries in a snapshot to detect conflicting committed entries.
    #[test]
    fn snapshot_records_the_start_of_each_term() {
        let mut state = Replicated::new(Clock(0), SnapshotMeta::default(), Sessions::default(), 1);
        let positions = [(1, 1), (2, 1), (3, 4)].map(|(index, term)| LogId::new(index, term));
        for position in positions {
            let entry = LogEntry {
                position,
                ..command(0, 0)
            };
            state.apply(&entry).expect("entry should apply");
        }
        assert_eq!(state.base().terms, [positions[0], positions[2]]);
    }

    /// If a leader's log starts with a snapshot and its wall clock is slow, the leader can give an
    /// entry an earlier timestamp than the previous entry.
    #[test]
    fn state_machine_time_never_decreases() {
        let new = || Replicated::new(Clock(0), SnapshotMeta::default(), Sessions::default(), 1);
        let (mut one, mut other) = (new(), new());
        one.apply(&command(1, 900)).expect("entry should apply");
        let (mut stream, view) = (Vec::new(), one.snapshot());
        let written = view.and_then(|mut view| view.write_to(&mut stream));
        written.expect("writing to memory should succeed");
        let installed = other.install(&one.base(), || Ok(io::Cursor::new(stream.clone())));
        installed.expect("snapshot should install");
        for replica in [&mut one, &mut other] {
            replica.apply(&command(2, 500)).expect("entry should apply");
            assert_eq!(replica.machine.0, 900);
        }
    }
}
