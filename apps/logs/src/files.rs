//! The files of a replica: one for each chunk of lines, and one that names them and has the rest. That one is replaced as a whole, so
//! a crash leaves the old state or the new one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use little_raft_wal::{Disk, DiskLock, RealDisk};
use serde::{Deserialize, Serialize};

use crate::blocks::{Checksums, ChunkFile, IsClosed, checksums, damaged};
use crate::chunk::Content;
use crate::logs::Logs;

/// The name of the format, and of the group. Its number rises with the format of commands, snapshots and the saved state: the data of an
/// older version is refused, and not misread.
pub const FORMAT: &str = "logs-5";

const STATE: &str = "state";
const NEW_STATE: &str = "state.new";
const LOCK: &str = "lock";

/// A directory with the lines of a replica.
pub struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// It is part of each name and rises when another replica's state replaces ours, so that no file of the old state is overwritten.
    generation: u64,
    chunks: BTreeMap<u64, Arc<ChunkFile>>,
    /// How many were written since the state was saved.
    unsaved: usize,
    is_closed: IsClosed,
    /// Another process would remove files that are not saved yet.
    _lock: Box<dyn DiskLock>,
}

/// The content of the file that names the others.
#[derive(Serialize, Deserialize)]
pub struct State {
    /// The index and the term of the last command in it.
    pub position: (u64, u64),
    /// The state of the library.
    pub library: Vec<u8>,
    /// All but the chunks' content.
    pub logs: Logs,
    generation: u64,
    /// The checksums of each chunk's file.
    checksums: BTreeMap<u64, Checksums>,
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path)?;
    let mut bytes = vec![0; file.length()? as usize];
    let count = file.read_at(&mut bytes, 0)?;
    bytes.truncate(count);
    Ok(bytes)
}

impl Files {
    /// Opens a directory, and returns what was saved last.
    ///
    /// # Errors
    /// If it can't be read, is damaged, or another process has it open.
    pub fn open(disk: Arc<dyn Disk>, dir: PathBuf) -> io::Result<(Self, Option<State>)> {
        disk.create_dir(&dir)?;
        // A killed process may have renamed the file and not flushed its name.
        disk.sync_dir(&dir)?;
        let lock = disk.lock(&dir.join(LOCK)).map_err(|error| {
            let reason = format!(
                "can't lock {}, perhaps another process runs: {error}",
                dir.display()
            );
            io::Error::new(error.kind(), reason)
        })?;
        let mut files = Self {
            disk,
            dir,
            generation: 0,
            chunks: BTreeMap::new(),
            unsaved: 0,
            is_closed: IsClosed::default(),
            _lock: lock,
        };
        let state = match read(&*files.disk, &files.dir.join(STATE)) {
            Ok(bytes) => Some(files.load(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        files.clean()?;
        Ok((files, state))
    }

    /// Opens a directory on this machine.
    ///
    /// # Errors
    /// The same as those of [`open`](Self::open).
    pub fn open_real(dir: PathBuf) -> io::Result<(Self, Option<State>)> {
        Self::open(Arc::new(RealDisk), dir)
    }

    fn load(&mut self, bytes: &[u8]) -> io::Result<State> {
        let damaged = || damaged(&self.dir.join(STATE));
        let (checksum, bytes) = bytes.split_first_chunk().ok_or_else(damaged)?;
        if crc32c::crc32c(bytes) != u32::from_le_bytes(*checksum) {
            return Err(damaged());
        }
        let bytes = bytes.strip_prefix(FORMAT.as_bytes()).ok_or_else(|| {
            let dir = self.dir.display();
            io::Error::other(format!(
                "another version of logs has written {dir}: start that version, or begin with an empty directory"
            ))
        })?;
        let mut state: State = postcard::from_bytes(bytes).map_err(io::Error::other)?;
        self.generation = state.generation;
        for (number, checksums) in &state.checksums {
            let file = self.file(*number, Arc::clone(checksums));
            self.chunks.insert(*number, file);
        }
        state.logs.set_contents(|number, _| {
            let file = self.chunks.get(&number).ok_or_else(damaged)?;
            Ok(Content::File(Arc::clone(file)))
        })?;
        Ok(state)
    }

    /// Removes files that a crash has left.
    fn clean(&self) -> io::Result<()> {
        let names = self.disk.list(&self.dir)?;
        let mut left: BTreeSet<_> = names.iter().map(|name| self.dir.join(name)).collect();
        for name in [STATE, LOCK] {
            left.remove(&self.dir.join(name));
        }
        for file in self.chunks.values() {
            if !left.remove(file.path()) {
                return Err(damaged(file.path()));
            }
        }
        left.iter().try_for_each(|path| self.disk.remove(path))
    }

    fn file(&self, number: u64, checksums: Checksums) -> Arc<ChunkFile> {
        let name = format!("{}-{number}.parquet", self.generation);
        let path = self.dir.join(name);
        let (disk, is_closed) = (Arc::clone(&self.disk), Arc::clone(&self.is_closed));
        Arc::new(ChunkFile::new(disk, path, checksums, is_closed))
    }

    /// Writes the content of a chunk. It lasts from the next [`save`](Self::save) on.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn write(&mut self, number: u64, bytes: &[u8]) -> io::Result<Content> {
        let file = self.file(number, checksums(bytes));
        self.create(file.path(), bytes)?;
        self.chunks.insert(number, Arc::clone(&file));
        self.unsaved += 1;
        Ok(Content::File(file))
    }

    /// Returns how many chunks were written since the last [`save`](Self::save).
    pub fn unsaved(&self) -> usize {
        self.unsaved
    }

    fn create(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = self.disk.create(path)?;
        let written = file.write_at(bytes, 0).and_then(|()| file.sync_data());
        // A partial file only takes space. If it cannot be removed, the next start removes it.
        written.inspect_err(|_| drop(self.disk.remove(path)))
    }

    /// Gets ready for the state of another replica. Returns the files of the old one, which are needed until the next
    /// [`save`](Self::save).
    pub fn begin_anew(&mut self) -> Vec<Arc<ChunkFile>> {
        self.generation += 1;
        std::mem::take(&mut self.chunks).into_values().collect()
    }

    /// Replaces the state that a start finds. All chunks must have been written.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn save(&mut self, position: (u64, u64), library: &[u8], logs: &Logs) -> io::Result<()> {
        let is_needed = |number: &u64| logs.has_chunk(*number);
        let chunks = self.chunks.iter().filter(|(number, _)| is_needed(number));
        let state = State {
            position,
            library: library.to_vec(),
            logs: logs.clone(),
            generation: self.generation,
            checksums: chunks
                .map(|(number, file)| (*number, Arc::clone(file.checksums())))
                .collect(),
        };
        let state = postcard::to_extend(&state, Vec::from(FORMAT)).map_err(io::Error::other)?;
        let checksum = crc32c::crc32c(&state).to_le_bytes();
        let new = self.dir.join(NEW_STATE);
        self.create(&new, &[&checksum[..], &state].concat())?;
        // The names of new chunks must last before the one that needs them.
        self.disk.sync_dir(&self.dir)?;
        self.disk.rename(&new, &self.dir.join(STATE))?;
        self.disk.sync_dir(&self.dir)?;
        let removed = self
            .chunks
            .extract_if(.., |number, _| !logs.has_chunk(*number));
        removed.for_each(|(_, file)| file.remove());
        self.unsaved = 0;
        Ok(())
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        let is_closed = self.is_closed.write();
        *is_closed.unwrap_or_else(PoisonError::into_inner) = true;
    }
}
