//! A durable state machine in a real file, which behaves like one of several kinds of database.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use littleraft::raw::{self, Durable, DurableStateMachine, Encoding, LibraryState, LogId};
use littleraft::{Context, Replica};
use serde::{Deserialize, Serialize};

/// Makes `commit` fail, which is equivalent to a crash after the command's own transaction.
pub const CRASH: u64 = 1_000_000;
pub const FATAL: u64 = 2_000_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub total: u64,
    pub applied: u64,
    pub position: LogId,
    pub library: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mode {
    /// Stores each command with its index, and declares that.
    PerCommand,
    /// Stores the index of each command in place of the position of the last commit.
    Undeclared,
    /// Writes to its file only in `sync`.
    Buffered,
    NeverSyncs,
}

/// A counter in a file. Readers keep the `Arc` of a committed record as their view.
#[derive(Debug)]
pub struct Store {
    file: PathBuf,
    mode: Mode,
    pub current: Record,
    stored: Arc<Record>,
    /// Whether `commit` fails.
    pub crashes: bool,
    pub fails_to_sync: bool,
    pub is_corrupt: AtomicBool,
}

impl PartialEq for Store {
    fn eq(&self, other: &Self) -> bool {
        self.current.total == other.current.total
    }
}

impl Store {
    pub fn open(dir: &Path, mode: Mode) -> io::Result<Self> {
        let file = dir.join("record");
        let current = match fs::read(&file) {
            Ok(bytes) => Encoding::MESSAGE_PACK.decode(&bytes.into())?,
            Err(error) if error.kind() == ErrorKind::NotFound => Record::default(),
            Err(error) => return Err(error),
        };
        let stored = Arc::new(current.clone());
        let is_corrupt = AtomicBool::new(false);
        Ok(Self { file, mode, current, stored, crashes: false, fails_to_sync: false, is_corrupt })
    }

    /// Opens a store whose `commit` fails.
    pub fn crashing(dir: &Path) -> io::Result<Self> {
        let mut store = Self::open(dir, Mode::PerCommand)?;
        store.crashes = true;
        Ok(store)
    }

    pub fn write(&mut self) -> io::Result<()> {
        self.stored = Arc::new(self.current.clone());
        fs::write(&self.file, Encoding::MESSAGE_PACK.encode(&self.current)?)
    }

    pub fn view(&self) -> io::Result<Arc<Record>> {
        if self.is_corrupt.load(Ordering::SeqCst) {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(self.stored.clone())
    }
}

impl raw::RawStateMachine for Store {
    type Kind = Durable;
    type Command = u64;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<u64> = Encoding::MESSAGE_PACK;
    const RESPONSE_ENCODING: Option<Encoding<u64>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, add: u64, context: &Context) -> io::Result<u64> {
        if add == FATAL {
            return Err(raw::fatal("fsync failed"));
        }
        self.crashes |= add == CRASH;
        self.current.total += add;
        self.current.applied = context.index;
        if self.mode == Mode::Undeclared {
            self.current.position = LogId::new(context.index, context.term);
        }
        if matches!(self.mode, Mode::PerCommand | Mode::Undeclared) {
            self.write()?;
        }
        Ok(self.current.total)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.current.total)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.current.total.to_le_bytes().into())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut total = [0; 8];
        snapshot.read_exact(&mut total)?;
        self.current.total = u64::from_le_bytes(total);
        self.current.applied = 0;
        if self.mode == Mode::PerCommand {
            self.write()?;
        }
        Ok(())
    }
}

impl DurableStateMachine for Store {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        if self.crashes {
            return Err(io::Error::other("crash"));
        }
        self.current.position = position;
        self.current.library = library.0.to_vec();
        match self.mode {
            Mode::PerCommand | Mode::Undeclared => self.write(),
            Mode::Buffered | Mode::NeverSyncs => Ok(()),
        }
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        let library = LibraryState(self.stored.library.clone().into());
        (self.stored.position.index > 0).then_some((self.stored.position, library))
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.current.total == 0)
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.fails_to_sync {
            Err(io::Error::other("crash"))
        } else if self.mode == Mode::Buffered {
            self.write()
        } else {
            Ok(())
        }
    }

    fn applied_index(&self) -> Option<u64> {
        (self.mode == Mode::PerCommand).then_some(self.current.applied)
    }
}

#[track_caller]
pub fn total(replica: &Replica<Store>) -> u64 {
    super::hosts::read(replica, |store| store.current.total)
}
