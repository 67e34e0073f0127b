//! The replicated database. It is durable by itself: its first page says up to which entry it has changed.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use little_raft::state_machine::{LibraryState, Question};
use little_raft::{Bytes, Entry, Position, StateMachine};
use serde::{Deserialize, Serialize};

use crate::files::database::Database;
use crate::files::directory::{self, POSITION, database, write_whole};
use crate::files::frames::Frames;
use crate::files::pages::{Page, PagesError, Stamp};
use crate::files::turns::Turns;
use crate::files::view::{FullSnapshot, Header, View};
use crate::state::staged::{Progress, Staged};

/// A command of the log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Pages of a change that is too large for one entry, and how many there were before.
    Stage(Progress, Vec<Page>),
    /// Replaces pages.
    Change {
        /// The index of the change before. If another one came between, this one is refused.
        base: u64,
        /// The checksum of all pages after it.
        checksum: u64,
        /// Those that came before.
        staged: Progress,
        /// The others.
        pages: Vec<Page>,
    },
}

impl Command {
    /// Returns the bytes for the log.
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("every command can be written")
    }
}

/// The response to a command. It is the same on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Another change came first. Nothing has changed.
    Conflict,
    /// The command was carried out.
    Made,
    /// The command can't be carried out. Nothing has changed.
    Invalid,
}

/// After so many entries the database is flushed. Until then, the log has what a power cut would take.
const FLUSH_EVERY: u64 = 1_000;

/// The place in the log where a restart begins. The database may be ahead of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Flushed {
    position: (u64, u64),
    library: Vec<u8>,
    stamp: Stamp,
    staged: Progress,
}

/// The state machine.
pub struct Machine {
    database: Database,
    directory: PathBuf,
    frames: Arc<Frames>,
    /// The last change that was applied. After a restart, the database may have later ones.
    stamp: Stamp,
    staged: Staged,
    flushed: Flushed,
    is_flush_due: bool,
    /// At which port this replica answers its clients.
    port: u16,
}

impl Machine {
    /// Opens the database in this directory.
    ///
    /// # Errors
    /// If it can't be read, is damaged, or is none of ours.
    pub fn open(directory: &Path, port: u16) -> Result<Self, PagesError> {
        directory::prepare(directory)?;
        let (path, position) = (database(directory), directory.join(POSITION));
        let is_new = !position.exists();
        let database = Database::open(&path, is_new)?;
        let flushed: Flushed = match is_new {
            true => Flushed {
                stamp: database.stamp,
                ..Flushed::default()
            },
            false => postcard::from_bytes(&fs::read(position)?).map_err(io::Error::other)?,
        };
        let mut machine = Self {
            frames: Arc::new(Frames::open(&path)?),
            stamp: flushed.stamp,
            staged: Staged::open(directory, flushed.staged)?,
            flushed,
            is_flush_due: false,
            database,
            directory: directory.to_owned(),
            port,
        };
        if is_new {
            machine.flush(Position::default(), &LibraryState::default())?;
        }
        // The last writes of a killed process may be in the system's memory only.
        machine.frames.flush()?;
        Ok(machine)
    }

    /// Returns what shows the changes of a transaction.
    pub fn frames(&self) -> Arc<Frames> {
        Arc::clone(&self.frames)
    }

    /// Returns those who want to write here.
    pub fn turns(&self) -> Arc<Turns> {
        Arc::clone(&self.database.turns)
    }

    fn carry_out(&mut self, index: u64, command: Command) -> Result<Outcome, PagesError> {
        let (base, checksum, staged, pages) = match command {
            Command::Stage(progress, pages) => return self.stage(progress, &pages),
            Command::Change {
                base,
                checksum,
                staged,
                pages,
            } => (base, checksum, staged, pages),
        };
        let is_small = staged == Progress::default();
        if base != self.stamp.index || !is_small && staged != self.staged.progress {
            return Ok(Outcome::Conflict);
        }
        if is_small {
            // A large change that is on its way builds on what was before this one, and will be refused.
            self.staged.clear();
        }
        let stamp = Stamp { index, checksum };
        let outcome = self.change(stamp, &pages)?;
        if outcome == Outcome::Made {
            self.stamp = stamp;
        }
        self.staged.clear();
        Ok(outcome)
    }

    fn stage(&mut self, progress: Progress, pages: &[Page]) -> Result<Outcome, PagesError> {
        let is_wrong = |page: &Page| page.check().is_err();
        if progress.change == 0 || pages.is_empty() || pages.iter().any(is_wrong) {
            return Ok(Outcome::Invalid);
        }
        self.staged.add(progress, pages)?;
        Ok(Outcome::Made)
    }

    /// Replaces the staged pages and these.
    fn change(&mut self, stamp: Stamp, pages: &[Page]) -> Result<Outcome, PagesError> {
        // After a restart, the database is ahead of the log, and can't judge an older change again. So a file notes each refusal.
        let refusal = format!("refused-{}", stamp.index);
        if stamp.index <= self.database.stamp.index {
            return Ok(match self.directory.join(refusal).try_exists()? {
                true => Outcome::Invalid,
                false => Outcome::Made,
            });
        }
        let all = || self.staged.pages().chain(pages.iter().cloned().map(Ok));
        match self.database.change(all, stamp) {
            Err(PagesError::Invalid(reason)) => {
                eprintln!("the change at index {} is refused: {reason}", stamp.index);
                write_whole(&self.directory, &refusal, reason.as_bytes())?;
                Ok(Outcome::Invalid)
            }
            changed => changed.map(|()| Outcome::Made),
        }
    }

    fn replace_all(&mut self, snapshot: &mut dyn Read) -> Result<(), PagesError> {
        let header = Header::read(snapshot)?;
        self.database
            .restore(snapshot, header.count, header.stamp)?;
        self.staged.restore(header.staged, snapshot)?;
        self.stamp = header.stamp;
        self.is_flush_due = true;
        Ok(())
    }

    /// Flushes everything, and notes that a restart begins here.
    fn flush(&mut self, upto: Position, library: &LibraryState) -> io::Result<()> {
        self.frames.flush()?;
        self.staged.flush()?;
        self.flushed = Flushed {
            position: (upto.index, upto.term),
            library: library.0.to_vec(),
            stamp: self.stamp,
            staged: self.staged.progress,
        };
        let bytes = postcard::to_stdvec(&self.flushed).map_err(io::Error::other)?;
        write_whole(&self.directory, POSITION, &bytes)?;
        self.staged.remove_earlier()
    }
}

impl StateMachine for Machine {
    type Response = Outcome;
    type Snapshot = FullSnapshot;

    fn apply(&mut self, entry: Entry<'_>) -> Outcome {
        let Ok(command) = postcard::from_bytes(entry.command) else {
            return Outcome::Invalid;
        };
        match self.carry_out(entry.position.index, command) {
            Ok(outcome) => outcome,
            // The fault is in this replica's files or disk. The others go on.
            Err(error) => panic!("this replica can't change its database: {error}"),
        }
    }

    fn commit(&mut self, upto: Position, library: &LibraryState) -> io::Result<()> {
        if self.is_flush_due || upto.index >= self.flushed.position.0 + FLUSH_EVERY {
            self.flush(upto, library)?;
            self.is_flush_due = false;
        }
        Ok(())
    }

    fn durable(&self) -> Option<(Position, LibraryState)> {
        let (index, term) = self.flushed.position;
        let library = LibraryState(self.flushed.library.clone().into());
        Some((Position::new(index, term), library))
    }

    fn snapshot(&self) -> io::Result<FullSnapshot> {
        let view = View::open(&self.directory).map_err(io::Error::other)?;
        let staged = self.staged.clone();
        Ok(FullSnapshot { view, staged })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.replace_all(snapshot).map_err(io::Error::other)
    }

    fn answer(&self, _: &Question) -> Bytes {
        self.port.to_string().into()
    }

    fn digest(&self) -> Option<u64> {
        Some(self.stamp.checksum)
    }
}
