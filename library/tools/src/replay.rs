//! Applies exported entries to a state machine that belongs to no replica.

use little_raft_engine::raw::Kind;
use std::io::{self, Cursor, Read};

use little_raft_core::{Base, Entry, EntryKind, Position};

use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{ApplierConfig, Replicated, read_with};

/// A state machine that goes through the past of a group, by the code that a replica uses. So sessions and timers have the same effect.
pub struct Replay<M> {
    state: Replicated<M>,
}

impl<M: RawStateMachine> Replay<M> {
    /// Brings a new machine to the [exported snapshot](little_raft::internals::ExportedSnapshot) at `position`.
    ///
    /// # Errors
    /// If the snapshot is damaged, and those of the stream and the machine.
    pub fn begin(
        mut machine: M,
        position: Position,
        snapshot: impl Read + Send + 'static,
    ) -> io::Result<Self> {
        let stager = M::Kind::stager(&machine).filter(|_| M::Kind::durable(&machine).is_some());
        let (sessions, ()) = read_with(snapshot, |_, state| match stager {
            Some(stager) => machine.restore(&mut Cursor::new(stager.stage(position, state)?)),
            None => machine.restore(state),
        })?;
        let at = Base {
            position,
            ..Base::default()
        };
        let sessions_max = ApplierConfig::default().sessions_max;
        let state = Replicated::new(machine, at, sessions, sessions_max);
        state.check_version().map_err(io::Error::other)?;
        let mut replay = Self { state };
        replay.commit()?;
        Ok(replay)
    }

    /// Applies the next entry.
    ///
    /// # Errors
    /// If it is not the next one, is damaged, or is of a newer version. The machine must not be used then.
    pub fn apply(&mut self, entry: &Entry) -> io::Result<()> {
        let (at, next) = (self.position(), entry.position);
        if Some(next.index) != at.index.checked_add(1) {
            let text = format!("the entry at {next} doesn't follow the one at {at}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let applied = match entry.kind {
            // Digests are for replicas. A later version of the machine may compute others, and must still be able to go back.
            EntryKind::Digest => self.state.apply(&Entry {
                kind: EntryKind::Noop,
                ..entry.clone()
            }),
            _ => self.state.apply(entry),
        };
        applied.map(drop).map_err(io::Error::other)
    }

    /// Calls [`commit`](little_raft::raw::DurableStateMachine::commit) on a durable state machine.
    /// Call it periodically, and after the last entry.
    ///
    /// # Errors
    /// The machine's.
    pub fn commit(&mut self) -> io::Result<()> {
        self.state.commit().map_err(io::Error::other)
    }

    /// The position of the last applied entry.
    pub fn position(&self) -> Position {
        self.state.position()
    }

    /// The time of the last applied command, in nanoseconds since 1970.
    pub fn time(&self) -> u64 {
        self.state.time()
    }

    /// The cluster version that is in effect after the last applied entry.
    pub fn cluster_version(&self) -> u32 {
        self.state.versions().cluster()
    }

    /// The state machine.
    pub fn machine(&self) -> &M {
        &self.state.machine
    }
}
