//! The state machine's files: one file per chunk, and a state file that lists the chunks and holds
//! the rest of the state. The state file is replaced atomically, so a crash leaves either the old
//! or the new state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft::raw::LogId;
use littleraft_wal::{Disk, DiskLock, RealDisk};
use serde::{Deserialize, Serialize};

use crate::blocks::{Checksums, ChunkFile, IsClosed, checksums, corruption_error};
use crate::chunk::ChunkLocation;
use crate::logs::Logs;

/// The format identifier, which is also the cluster name. Its suffix increases whenever the format
/// of commands, snapshots or the state file changes, so that older data is rejected instead of
/// misread.
pub const FORMAT: &str = "logs-7";

const STATE: &str = "state";
const NEW_STATE: &str = "state.new";
const LOCK: &str = "lock";

/// The directory that stores a replica's lines.
pub struct ChunkStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The generation number, which is part of each chunk's file name. It is incremented when a
    /// snapshot is restored, so that no file of the old state is overwritten.
    generation: u64,
    chunks: BTreeMap<u64, Arc<ChunkFile>>,
    /// The number of chunks written since the last save.
    unsaved: usize,
    is_closed: IsClosed,
    /// The directory lock. Without this lock, another process could open the directory and remove
    /// the chunk files that the state file does not list yet.
    _lock: Box<dyn DiskLock>,
}

/// The contents of the state file.
#[derive(Serialize, Deserialize)]
pub struct State {
    /// The index of the last applied command.
    pub index: u64,
    /// The term of the last applied command.
    pub term: u64,
    /// The library's own state.
    pub library: Vec<u8>,
    /// The log store, without the contents of the chunks.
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

impl ChunkStore {
    /// Opens a directory and returns the last saved state.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read, is corrupt, or is locked by another
    /// process.
    pub fn open(disk: Arc<dyn Disk>, dir: PathBuf) -> io::Result<(Self, Option<State>)> {
        disk.create_dir(&dir)?;
        // A previous process may have been killed after renaming the state file but before syncing
        // the directory.
        disk.sync_dir(&dir)?;
        let lock = disk.lock(&dir.join(LOCK)).map_err(|error| {
            let reason = format!(
                "cannot lock {}: {error}; another process may be using it",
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
        files.remove_orphans()?;
        Ok((files, state))
    }

    /// Opens a directory on the real file system.
    ///
    /// # Errors
    /// See [`open`](Self::open).
    pub fn open_real(dir: PathBuf) -> io::Result<(Self, Option<State>)> {
        Self::open(Arc::new(RealDisk), dir)
    }

    fn load(&mut self, bytes: &[u8]) -> io::Result<State> {
        let corruption_error = || corruption_error(&self.dir.join(STATE));
        let (checksum, bytes) = bytes.split_first_chunk().ok_or_else(corruption_error)?;
        if crc32c::crc32c(bytes) != u32::from_le_bytes(*checksum) {
            return Err(corruption_error());
        }
        let bytes = bytes.strip_prefix(FORMAT.as_bytes()).ok_or_else(|| {
            let dir = self.dir.display();
            io::Error::other(format!(
                "{dir} was written by another version of logs; run the version that wrote it"
            ))
        })?;
        let mut state: State = postcard::from_bytes(bytes).map_err(io::Error::other)?;
        self.generation = state.generation;
        for (number, checksums) in &state.checksums {
            let file = self.file(*number, Arc::clone(checksums));
            self.chunks.insert(*number, file);
        }
        state.logs.set_contents(|number, _| {
            let file = self.chunks.get(&number).ok_or_else(corruption_error)?;
            Ok(ChunkLocation::File(Arc::clone(file)))
        })?;
        Ok(state)
    }

    /// Removes files left behind by a crash, and checks that all chunk files exist.
    fn remove_orphans(&self) -> io::Result<()> {
        let names = self.disk.list(&self.dir)?;
        let mut orphans: BTreeSet<_> = names.iter().map(|name| self.dir.join(name)).collect();
        for name in [STATE, LOCK] {
            orphans.remove(&self.dir.join(name));
        }
        for file in self.chunks.values() {
            if !orphans.remove(file.path()) {
                return Err(corruption_error(file.path()));
            }
        }
        orphans.iter().try_for_each(|path| self.disk.remove(path))
    }

    fn file(&self, number: u64, checksums: Checksums) -> Arc<ChunkFile> {
        let name = format!("{}-{number}.parquet", self.generation);
        let path = self.dir.join(name);
        let disk = Arc::clone(&self.disk);
        let is_closed = Arc::clone(&self.is_closed);
        Arc::new(ChunkFile::new(disk, path, checksums, is_closed))
    }

    /// Writes a chunk file. It becomes durable with the next [`save`](Self::save).
    ///
    /// # Errors
    /// Returns an error if a file operation fails.
    pub fn write(&mut self, number: u64, bytes: &[u8]) -> io::Result<ChunkLocation> {
        let file = self.file(number, checksums(bytes));
        self.write_synced(file.path(), bytes)?;
        self.chunks.insert(number, Arc::clone(&file));
        self.unsaved += 1;
        Ok(ChunkLocation::File(file))
    }

    /// Returns how many chunks were written since the last [`save`](Self::save).
    pub fn unsaved(&self) -> usize {
        self.unsaved
    }

    fn write_synced(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = self.disk.create(path)?;
        let result = file.write_at(bytes, 0).and_then(|()| file.sync_data());
        if result.is_err() {
            // A partially written file only wastes space. If it cannot be removed now, it is
            // removed at the next startup.
            let _ = self.disk.remove(path);
        }
        result
    }

    /// Starts a new generation before a snapshot is restored. Returns the files of the old state,
    /// which must be kept until the next [`save`](Self::save).
    pub fn start_generation(&mut self) -> Vec<Arc<ChunkFile>> {
        self.generation += 1;
        std::mem::take(&mut self.chunks).into_values().collect()
    }

    /// Atomically replaces the state file. All chunks must be written to files before this call.
    ///
    /// # Errors
    /// Returns an error if a file operation fails.
    pub fn save(&mut self, position: LogId, library: &[u8], logs: &Logs) -> io::Result<()> {
        let is_needed = |number: &u64| logs.has_chunk(*number);
        let chunks = self.chunks.iter().filter(|(number, _)| is_needed(number));
        let state = State {
            index: position.index,
            term: position.term,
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
        self.write_synced(&new, &[&checksum[..], &state].concat())?;
        // Make the directory entries of new chunks durable before replacing the state file, because
        // the new state file refers to those chunks.
        self.disk.sync_dir(&self.dir)?;
        self.disk.rename(&new, &self.dir.join(STATE))?;
        self.disk.sync_dir(&self.dir)?;
        for (_, file) in self.chunks.extract_if(.., |number, _| !is_needed(number)) {
            file.remove();
        }
        self.unsaved = 0;
        Ok(())
    }
}

impl Drop for ChunkStore {
    fn drop(&mut self) {
        *self.is_closed.write() = true;
    }
}
