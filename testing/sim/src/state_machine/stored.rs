//! Makes an in-memory state machine durable. The state and its log position are stored in one file,
//! which is replaced atomically.

use std::io;
use std::io::Read;
use std::path::Path;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use littleraft::raw::{LibraryState, LogId, RawStateMachine, Snapshot as _};
use littleraft_core::{Codec, DecodeError, codec};
use littleraft_testing::internal::disk::{STATE_DIR, SimDisk};
use littleraft_testing::internal::random::hash;
use littleraft_wal::Disk;
use minicbor::{Decode, Encode};

use crate::settings::setup::Setup;

const CHECKSUM_BYTES: usize = 8;

pub(crate) struct Stored {
    disk: SimDisk,
    /// The state that survives a crash.
    stored: (LogId, LibraryState),
    /// The number of commits between two writes of the state.
    interval: u64,
    unwritten_commits: u64,
    /// The latest commit, unless it has been written.
    pending: Option<(LogId, LibraryState)>,
    /// Whether each command is written before its batch is committed.
    stores_commands: bool,
    stores_restores: bool,
    ignores_syncs: bool,
    /// Whether this process has applied a command.
    has_applied: bool,
    /// The index of the last command that was written in that way, or zero.
    applied: u64,
    /// Whether the file exists.
    pub(crate) exists: bool,
}

impl Stored {
    /// Restores `machine` from the disk.
    pub(crate) fn open<M: RawStateMachine>(
        disk: SimDisk,
        setup: &Setup,
        machine: &mut M,
    ) -> io::Result<Self> {
        let mut store = Self {
            disk,
            stored: Default::default(),
            interval: setup.store_interval,
            stores_commands: setup.stores_commands,
            stores_restores: setup.stores_restores,
            ignores_syncs: setup.ignores_syncs,
            has_applied: false,
            applied: 0,
            unwritten_commits: 0,
            pending: None,
            exists: false,
        };
        let path = Path::new(STATE_DIR).join("state");
        let file = match store.disk.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(store),
            other => other?,
        };
        // After a process crash, the file and its directory entry may exist only in the page cache.
        file.sync_data()?;
        store.disk.sync_dir(Path::new(STATE_DIR))?;
        let mut bytes = vec![0; file.length()? as usize];
        file.read_at(&mut bytes, 0)?;
        let corrupted =
            |_: DecodeError| io::Error::other(format!("{} is corrupted", path.display()));
        let Content { position, library, state, applied } =
            parse(bytes.into()).map_err(corrupted)?;
        machine.restore(&mut state.reader() as &mut dyn Read)?;
        store.stored = (position, LibraryState(library));
        store.exists = true;
        store.applied = applied;
        Ok(store)
    }

    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.stores_commands.then_some(self.applied)
    }

    /// Writes a restored state with the previous position, if it does not wait for the commit.
    pub(crate) fn store_restored<M: RawStateMachine>(&mut self, machine: &M) -> io::Result<()> {
        self.applied = 0;
        if !self.stores_restores {
            return Ok(());
        }
        let (upto, library) = self.last_persisted();
        self.write(upto, &library, machine)
    }

    /// Writes the state after the command at `index`, if each command has its own transaction.
    pub(crate) fn store_command<M: RawStateMachine>(
        &mut self,
        index: u64,
        machine: &M,
    ) -> io::Result<()> {
        self.has_applied = true;
        if !self.stores_commands {
            return Ok(());
        }
        self.applied = index;
        let (upto, library) = self.pending.take().unwrap_or_else(|| self.last_persisted());
        self.write(upto, &library, machine)
    }

    pub(crate) fn last_persisted(&self) -> (LogId, LibraryState) {
        self.stored.clone()
    }

    pub(crate) fn commit<M: RawStateMachine>(
        &mut self,
        upto: LogId,
        library: &LibraryState,
        machine: &M,
    ) -> io::Result<()> {
        self.unwritten_commits += 1;
        if self.unwritten_commits < self.interval {
            self.pending = Some((upto, library.clone()));
            return Ok(());
        }
        self.write(upto, library, machine)
    }

    /// Makes the latest commit durable.
    pub(crate) fn sync<M: RawStateMachine>(&mut self, machine: &M) -> io::Result<()> {
        // An import and the restore of a backup require a sync before any command.
        let is_ignored = self.ignores_syncs && self.has_applied;
        let pending = self.pending.take_if(|_| !is_ignored);
        pending.map_or(Ok(()), |(upto, library)| self.write(upto, &library, machine))
    }

    pub(crate) fn write<M: RawStateMachine>(
        &mut self,
        upto: LogId,
        library: &LibraryState,
        machine: &M,
    ) -> io::Result<()> {
        self.unwritten_commits = 0;
        self.pending = None;
        let mut state = Vec::new();
        machine.snapshot()?.write_to(&mut state)?;
        let dir = Path::new(STATE_DIR);
        let file = self.disk.create(&dir.join("state.tmp"))?;
        let content = Content {
            position: upto,
            library: library.0.clone(),
            state: state.into(),
            applied: self.applied,
        };
        file.write_at(&encode(&content), 0)?;
        file.sync_data()?;
        self.disk.rename(&dir.join("state.tmp"), &dir.join("state"))?;
        self.disk.sync_dir(dir)?;
        self.stored = (upto, library.clone());
        self.exists = true;
        Ok(())
    }
}

/// The contents of the state file, after its checksum.
#[derive(Encode, Decode)]
#[cbor(context_bound = "AsRef<Bytes>")]
struct Content {
    #[n(0)]
    position: LogId,
    #[cbor(n(1), with = "codec::payload")]
    library: Bytes,
    #[cbor(n(2), with = "codec::payload")]
    state: Bytes,
    #[n(3)]
    applied: u64,
}

fn encode(content: &Content) -> BytesMut {
    let content = content.to_bytes();
    let mut bytes = BytesMut::with_capacity(CHECKSUM_BYTES + content.len());
    bytes.put_u64_le(hash(0, &content));
    bytes.put_slice(&content);
    bytes
}

fn parse(mut bytes: Bytes) -> Result<Content, DecodeError> {
    let checksum = bytes.try_get_u64_le().unwrap_or_default();
    if hash(0, &bytes) != checksum {
        return Err(DecodeError::Invalid("checksum mismatch".into()));
    }
    Content::from_bytes(bytes)
}
