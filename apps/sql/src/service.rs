//! One replica of the database, and what its clients share.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apps_group::{ReplicaOptions, patiently};
use little_raft::Replica;
use little_raft::error::ProposeError;
use rusqlite::Connection;
use tokio::runtime::Handle;

use crate::failure::Failure;
use crate::files::directory::{STATE, database};
use crate::files::frames::Frames;
use crate::files::pages::{Page, PagesError};
use crate::files::turns::{Turn, Turns};
use crate::state::machine::{Command, Machine, Outcome};
use crate::state::staged::Progress;
use crate::statements::change::Change;
use crate::statements::client::{self, Watched};

/// One entry of the log has at most so many pages: 4 MB.
const PAGES_MAX: usize = 1_000;

/// The parts that all clients share.
pub struct Service {
    /// The replica.
    pub replica: Replica<Machine>,
    /// The directory with its data.
    pub directory: PathBuf,
    frames: Arc<Frames>,
    turns: Arc<Turns>,
    runtime: Handle,
    /// Transactions that were committed here.
    pub commits: AtomicU64,
    /// Transactions that were refused, as another one came first.
    pub conflicts: AtomicU64,
}

impl Service {
    /// Starts the replica. It answers its clients at this port.
    ///
    /// # Errors
    /// If it can't start.
    pub fn start(options: &ReplicaOptions, port: u16) -> Result<Arc<Self>, Box<dyn Error>> {
        let open = || Machine::open(&options.data_dir, port);
        let machine = options.open_or_repair(&STATE, open, PagesError::is_damage)?;
        Ok(Arc::new(Self {
            directory: options.data_dir.clone(),
            frames: machine.frames(),
            turns: machine.turns(),
            runtime: Handle::current(),
            commits: AtomicU64::default(),
            conflicts: AtomicU64::default(),
            replica: options.start("sql", machine)?,
        }))
    }

    /// Opens the database for a client.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn open(&self) -> rusqlite::Result<(Connection, Arc<Watched>)> {
        client::open(&database(&self.directory))
    }

    /// Returns what shows the changes of a transaction.
    pub fn frames(&self) -> &Frames {
        &self.frames
    }

    /// Waits until everything that was committed before, on any replica, can be read here.
    ///
    /// # Errors
    /// If the group doesn't answer.
    pub fn catch_up(&self) -> Result<(), Failure> {
        let caught_up = self.replica.read_barrier().wait();
        caught_up.map_err(Failure::no_leader)
    }

    /// Waits for a turn to write.
    ///
    /// # Errors
    /// If others write for too long.
    pub fn wait_for_turn(&self) -> Result<Turn, Failure> {
        self.runtime.block_on(Arc::clone(&self.turns).wait())
    }

    /// Makes the changes of a transaction on all replicas.
    ///
    /// # Errors
    /// If another transaction was committed first, or the outcome is not known.
    pub fn commit(&self, change: Change) -> Result<(), Failure> {
        let pages = change.pages.into_iter().map(Ok);
        self.replace(change.base, change.checksum, pages)
    }

    /// Replaces pages on all replicas: as many at a time as one entry has, and with the last ones all of them.
    ///
    /// # Errors
    /// As [`commit`](Self::commit), and those of the pages.
    pub fn replace(
        &self,
        base: u64,
        checksum: u64,
        pages: impl Iterator<Item = Result<Page, Failure>>,
    ) -> Result<(), Failure> {
        let (mut pages, mut staged) = (pages.peekable(), Progress::default());
        loop {
            let next: Vec<Page> = pages.by_ref().take(PAGES_MAX).collect::<Result<_, _>>()?;
            if pages.peek().is_none() {
                let change = Command::Change {
                    base,
                    checksum,
                    staged,
                    pages: next,
                };
                return self.finish(&change);
            }
            if staged.change == 0 {
                staged.change = rand::random_range(1..=u64::MAX);
            }
            let count = next.len() as u32;
            let stage = Command::Stage(staged, next);
            self.propose(&stage).map_err(Failure::no_leader)?;
            staged.pages += count;
        }
    }

    fn finish(&self, change: &Command) -> Result<(), Failure> {
        match self.propose(change)? {
            Outcome::Made => {
                self.commits.fetch_add(1, Ordering::Relaxed);
                Ok(())
            }
            Outcome::Conflict => {
                self.conflicts.fetch_add(1, Ordering::Relaxed);
                Err(Failure::busy("another transaction was committed first"))
            }
            Outcome::Invalid => {
                let text = "all replicas have refused the change as invalid, and their output says why; nothing was committed";
                Err(Failure::new("SQLITE_CORRUPT", text))
            }
        }
    }

    fn propose(&self, command: &Command) -> Result<Outcome, ProposeError> {
        let proposed = self.replica.propose_with(command.to_bytes(), patiently());
        Ok(proposed.wait()?.response)
    }
}
