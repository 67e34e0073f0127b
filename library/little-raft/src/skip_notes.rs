//! Skip notes, which track poison entries (entries that the state machine has failed to apply).
//!
//! A note is an empty file in the `skips` subdirectory of the data directory, such as
//! `17@3-09c1f4e2.failed`. A note changes state through an atomic rename, so no lock is needed. If
//! an operator agrees to skip an entry just as the replica decides to retry it, only one of the two
//! operations succeeds.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use little_raft_engine::error::EntryId;

/// The state of an entry at which the state machine has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipNote {
    /// The last attempt to apply the entry failed. The replica removes this note before it retries
    /// the entry.
    Failed,
    /// An operator has agreed to skip the entry. This replica never applies the entry.
    Agreed,
    /// The cluster has decided to skip the entry.
    Skipped,
}

impl SkipNote {
    const ALL: [Self; 3] = [Self::Failed, Self::Agreed, Self::Skipped];

    fn extension(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Agreed => "agreed",
            Self::Skipped => "skipped",
        }
    }
}

/// The notes in one data directory. Each change is durable by the time its method returns.
pub struct SkipNotes {
    data_dir: PathBuf,
    dir: PathBuf,
}

impl SkipNotes {
    /// Opens the notes of a data directory.
    pub fn new(data_dir: &Path) -> Self {
        Self {
            data_dir: data_dir.into(),
            dir: data_dir.join("skips"),
        }
    }

    /// Returns all notes, in log order.
    pub fn all(&self) -> io::Result<BTreeMap<EntryId, SkipNote>> {
        let files = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
            files => files?,
        };
        let mut all = BTreeMap::new();
        for file in files {
            all.extend(file?.file_name().to_str().and_then(parse));
        }
        Ok(all)
    }

    /// Returns the note about `entry`, if any.
    pub fn of(&self, entry: EntryId) -> io::Result<Option<SkipNote>> {
        Ok(self.all()?.remove(&entry))
    }

    /// Records that the state machine has failed at an entry.
    pub fn add_failed(&self, entry: EntryId) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        let path = self.path(entry, SkipNote::Failed);
        let mut file = File::options();
        file.append(true).create(true).mode(0o600).open(path)?;
        flush(&self.dir).and_then(|()| flush(&self.data_dir))
    }

    /// Changes a note from `old` to `new`. Returns whether the note existed.
    pub fn change(&self, entry: EntryId, old: SkipNote, new: SkipNote) -> io::Result<bool> {
        self.finish(fs::rename(self.path(entry, old), self.path(entry, new)))
    }

    /// Removes a note. Returns whether the note existed.
    pub fn remove(&self, entry: EntryId, note: SkipNote) -> io::Result<bool> {
        self.finish(fs::remove_file(self.path(entry, note)))
    }

    fn finish(&self, change: io::Result<()>) -> io::Result<bool> {
        match change {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            change => change.and_then(|()| flush(&self.dir)).map(|()| true),
        }
    }

    /// Returns the path of a note. Colons are replaced, because some file systems do not allow
    /// them.
    fn path(&self, entry: EntryId, note: SkipNote) -> PathBuf {
        let name = format!("{entry}.{}", note.extension());
        self.dir.join(name.replace(':', "-"))
    }
}

fn parse(name: &str) -> Option<(EntryId, SkipNote)> {
    let (entry, extension) = name.split_once('.')?;
    let note = SkipNote::ALL
        .iter()
        .find(|note| note.extension() == extension)?;
    Some((entry.replace('-', ":").parse().ok()?, *note))
}

fn flush(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
