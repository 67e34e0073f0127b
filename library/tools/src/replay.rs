//! Applies exported entries to a standalone state machine.

use std::io::{self, Cursor, Read};

use littleraft::internal::{Replicated, Sessions, Tuning, read_with};
use littleraft::raw::{Kind, RawStateMachine};
use littleraft_core::{Entry, LogId, SnapshotMeta};

/// Replays a cluster's log into a state machine. It uses the same code as a replica, so sessions
/// and timers behave identically.
pub struct Replay<M> {
    state: Replicated<M>,
}

littleraft_core::impl_debug!(Replay<M>);

impl<M: RawStateMachine> Replay<M> {
    /// Restores a new state machine from the [exported
    /// snapshot](littleraft::raw::ExportedSnapshot) at `position`.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot is corrupt or unreadable, or if the state machine fails.
    pub fn begin(
        mut machine: M,
        position: LogId,
        snapshot: impl Read + Send + 'static,
    ) -> io::Result<Self> {
        let stager =
            M::Kind::stager(&machine).filter(|_| M::Kind::last_persisted(&machine).is_some());
        let (sessions, ()) = read_with(snapshot, |state| match stager {
            Some(stager) => machine.restore(&mut Cursor::new(stager.stage(position, state)?)),
            None => machine.restore(state),
        })?;
        Self::from_parts(machine, position, sessions)
    }

    /// Turns the state into the initial state of a cluster that was
    /// [restored](crate::restore::Restoration::after) from it, so that the entries of that cluster
    /// can be applied.
    ///
    /// # Errors
    ///
    /// Returns any error from the state machine.
    pub fn into_restored(self) -> io::Result<Self> {
        let sessions = restored_sessions(self.time());
        let position = self.restored_position();
        Self::from_parts(self.state.machine, position, sessions)
    }

    /// Returns the position after which the log of a restored cluster starts.
    pub(crate) fn restored_position(&self) -> LogId {
        restored_position(self.position())
    }

    fn from_parts(machine: M, position: LogId, sessions: Sessions) -> io::Result<Self> {
        let at = SnapshotMeta {
            position,
            ..SnapshotMeta::default()
        };
        let max_sessions = Tuning::default().max_sessions;
        let state = Replicated::new(machine, at, sessions, max_sessions);
        let mut replay = Self { state };
        replay.commit()?;
        Ok(replay)
    }

    /// Applies the next entry.
    ///
    /// # Errors
    ///
    /// Fails if the entry is out of order, is corrupt, or cannot be decoded. The state machine
    /// must not be used afterwards.
    pub fn apply(&mut self, entry: &Entry) -> io::Result<()> {
        let at = self.position();
        let next = entry.position;
        if Some(next.index) != at.index.checked_add(1) {
            let text = format!("the entry at {next} does not follow the entry at {at}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        self.state.apply(entry).map(drop).map_err(io::Error::other)
    }

    /// Calls [`commit`](littleraft::raw::DurableStateMachine::commit) on a durable state machine.
    /// Call it periodically, and after the last entry.
    ///
    /// # Errors
    ///
    /// Returns any error from the state machine.
    pub fn commit(&mut self) -> io::Result<()> {
        self.state.commit().map_err(io::Error::other)
    }

    /// Returns the position of the last applied entry.
    pub fn position(&self) -> LogId {
        self.state.position()
    }

    /// Returns the time of the last applied command, in nanoseconds since the Unix epoch.
    pub fn time(&self) -> u64 {
        self.state.time()
    }

    /// Returns the state machine.
    pub fn machine(&self) -> &M {
        &self.state.machine
    }
}

/// Returns the position after which the log starts if a cluster is restored from a state at `last`.
pub(crate) fn restored_position(last: LogId) -> LogId {
    LogId::new(last.index + 1, last.term + 1)
}

/// Returns the library state of a restored cluster. The sessions belong to clients of the old
/// cluster, so only the time is kept.
pub(crate) fn restored_sessions(time: u64) -> Sessions {
    let mut sessions = Sessions::default();
    sessions.advance_time(time);
    sessions
}
