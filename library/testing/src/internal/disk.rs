//! An in-memory disk with realistic failure modes.
//!
//! After a power failure, unsynced data may be intact, lost or torn. After a failed sync, some data
//! remains readable but is lost at the next power failure. A file name is durable only after its
//! directory has been synced. Any operation can fail, and the disk can fill up.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem, thread};

use littleraft::disk::{Disk, DiskFile, DiskLock};
use parking_lot::{Mutex, MutexGuard};

use super::random::{Random, mix};

/// The unit in which a write is atomic.
pub const SECTOR_BYTES: usize = 512;
/// The directory for the state machine's files.
pub const MACHINE_DIR: &str = "machine";
/// The data directory. It is absolute, so that the path of the outer member file does not depend on
/// the working directory.
pub const LOG_DIR: &str = "/replica";
/// The directory of the snapshots.
pub const SNAPSHOTS_DIR: &str = "/replica/snapshots";
/// The manifest of the log.
pub const MANIFEST: &str = "/replica/manifest";

/// A kind of disk failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A power failure. This operation and all later ones fail.
    Power,
    /// Only this operation fails. If it is a sync, some of the data never reaches the disk, even
    /// after later syncs.
    Error,
}

#[derive(Default)]
struct State {
    files: Vec<File>,
    /// The directory entries. `live` holds the entries that are currently visible, and `durable`
    /// holds the entries that would survive a power failure.
    live: BTreeMap<PathBuf, usize>,
    durable: BTreeMap<PathBuf, usize>,
    /// The renames of directories, and those across directories, that are not durable yet.
    moves: Vec<Move>,
    /// Whether `LOG_DIR` is a file system of its own.
    is_mounted: bool,
    locks: BTreeSet<PathBuf>,
    operations: u64,
    failure: Option<(u64, Failure)>,
    has_lost_power: bool,
    capacity: Option<u64>,
    /// One in this many reads fails.
    failing_reads: Option<u64>,
    reads: u64,
    has_failed_to_read: bool,
    /// Whether an operation has failed since the last restart.
    has_failed_operation: bool,
    /// The duration of a sync, in real time.
    sync_time: Duration,
}

/// A rename that affects more than one directory. As on a journaling file system, it is atomic, and
/// it becomes durable when any of these directories is synced.
struct Move {
    directories: BTreeSet<PathBuf>,
    /// The old path, the new path and the id of each file.
    files: Vec<(PathBuf, PathBuf, usize)>,
}

/// A file, with its content in the page cache and on disk.
#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    /// The data that is guaranteed to survive a power failure.
    durable: Vec<u8>,
    /// The sectors written since the last sync.
    dirty: BTreeSet<usize>,
}

/// The in-memory disk of a simulated replica. Clones refer to the same disk.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

struct SimFile {
    disk: SimDisk,
    id: usize,
    /// Whether reads of this file can fail. This is `false` for the state machine's own files,
    /// because the state machine cannot report a read error while applying a command.
    can_fail_to_read: bool,
}

struct SimLock {
    disk: SimDisk,
    path: PathBuf,
}

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.disk.state().locks.remove(&self.path);
    }
}

impl SimDisk {
    /// Returns the paths of all files.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.state().live.keys().cloned().collect()
    }

    /// Modifies a file directly, bypassing fault injection.
    ///
    /// # Panics
    ///
    /// Panics if there is no file at `path`.
    pub fn change<T>(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut state = self.state();
        let id = *state.live.get(path).expect("file should exist");
        state.files[id].change(change)
    }

    /// Returns an independent disk with a copy of the currently visible data.
    pub fn copy(&self) -> Self {
        let state = self.state();

        let copy = State {
            files: state
                .files
                .iter()
                .map(|file| File::synced(&file.bytes))
                .collect(),
            live: state.live.clone(),
            durable: state.live.clone(),
            is_mounted: state.is_mounted,
            ..State::default()
        };
        Self(Arc::new(Mutex::new(copy)))
    }

    /// Like [`copy`](Self::copy), for only these files.
    pub fn copy_files(&self, paths: &[&str]) -> Self {
        let copy = Self::default();
        let state = self.state();
        copy.set_mounted(state.is_mounted);
        for path in paths.iter().map(Path::new) {
            if let Some(id) = state.live.get(path) {
                copy.insert(path, &state.files[*id].bytes);
            }
        }
        copy
    }

    /// Removes these directories, bypassing fault injection, and returns a disk with their files.
    pub fn detach(&self, directories: &[&str]) -> Self {
        let is_inside = |path: &Path| directories.iter().any(|dir| path.starts_with(dir));
        let detached = Self::default();
        let mut state = self.state();
        state.commit_moves(usize::MAX);
        for (path, id) in state.live.iter().filter(|(path, _)| is_inside(path)) {
            detached.insert(path, &state.files[*id].bytes);
        }
        state.live.retain(|path, _| !is_inside(path));
        state.durable.retain(|path, _| !is_inside(path));
        detached
    }

    /// Adds copies of the files of another disk, bypassing fault injection.
    pub fn attach(&self, other: &Self) {
        let other = other.state();
        for (path, id) in &other.live {
            self.insert(path, &other.files[*id].bytes);
        }
    }

    fn insert(&self, path: &Path, bytes: &[u8]) {
        let mut state = self.state();
        let id = state.files.len();
        state.files.push(File::synced(bytes));
        state.live.insert(path.to_path_buf(), id);
        state.durable.insert(path.to_path_buf(), id);
    }

    /// Returns the number of operations so far that could have changed the disk.
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Returns the contents of all files.
    pub fn contents(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let state = self.state();
        state
            .live
            .iter()
            .map(|(path, id)| (path.clone(), state.files[*id].bytes.clone()))
            .collect()
    }

    /// Returns whether [`LOG_DIR`] is a file system of its own.
    pub fn is_mounted(&self) -> bool {
        self.state().is_mounted
    }

    /// Sets whether [`LOG_DIR`] is a file system of its own.
    pub fn set_mounted(&self, is_mounted: bool) {
        self.state().is_mounted = is_mounted;
    }

    /// Removes a file directly, bypassing fault injection. Open handles remain valid.
    pub fn delete(&self, path: &Path) {
        let mut state = self.state();
        state.live.remove(path);
        state.durable.remove(path);
    }

    /// Sets the length of a file, in bytes, filling any new space with zeros.
    ///
    /// # Errors
    ///
    /// Returns an error if the disk is full or fails.
    ///
    /// # Panics
    ///
    /// Panics if there is no file at `path`.
    pub fn set_length(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let mut state = self.state();
        state.begin_operation()?;
        let id = *state.live.get(path).expect("file should exist");
        state.check_space(id, bytes as usize)?;
        state.files[id].set_length(bytes as usize);
        Ok(())
    }

    fn file(&self, path: &Path, id: usize) -> SimFile {
        SimFile {
            disk: self.clone(),
            id,
            can_fail_to_read: !path.starts_with(MACHINE_DIR),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Schedules a failure after `operations` more operations.
    pub fn fail_after(&self, operations: u64, failure: Failure) {
        let mut state = self.state();
        state.failure = Some((state.operations + operations, failure));
    }

    /// Cancels a scheduled failure.
    pub fn cancel_failure(&self) {
        self.state().failure = None;
    }

    /// Sets the free space, in bytes. `None` means unlimited.
    pub fn set_free_space(&self, extra_bytes: Option<u64>) {
        let mut state = self.state();
        let used = state.used();
        state.capacity = extra_bytes.map(|extra_bytes| used + extra_bytes);
    }

    /// Sets the duration of each sync, in real time. Use this only for replicas that run on real
    /// threads.
    pub fn set_sync_time(&self, sync_time: Duration) {
        self.state().sync_time = sync_time;
    }

    /// Makes log and snapshot reads fail with probability `1 / one_in`. `None` disables read
    /// failures.
    pub fn fail_reads(&self, one_in: Option<u64>) {
        self.state().failing_reads = one_in;
    }

    /// Returns whether a read has failed, and resets that flag.
    pub fn take_read_failure(&self) -> bool {
        mem::take(&mut self.state().has_failed_to_read)
    }

    /// Simulates a power failure and reboot. Only part of the unsynced data survives.
    pub fn cut_power(&self, random: &mut Random) {
        let mut state = self.state();
        let state = &mut *state;
        if random.chance(500) {
            state.live = state.durable.clone();
        }
        state.durable = state.live.clone();
        state.moves.clear();
        for file in &mut state.files {
            file.tear(random);
        }
        state.reset_faults();
    }

    /// Returns whether a disk operation has failed since the last restart. After such a failure,
    /// the replica is allowed to stop.
    pub fn has_failed_operation(&self) -> bool {
        self.state().has_failed_operation
    }

    /// Cancels a scheduled power failure. Returns `false` if the failure has already happened.
    pub fn cancel_power_failure(&self) -> bool {
        let mut state = self.state();
        let power = |(_, failure): &mut (u64, Failure)| *failure == Failure::Power;
        state.failure.take_if(power);
        !state.has_lost_power
    }

    /// Returns whether a scheduled power failure has happened.
    pub fn has_lost_power(&self) -> bool {
        self.state().has_lost_power
    }

    /// Simulates a process crash on a host that keeps running, so all written data survives.
    pub fn recover_from_kill(&self) {
        self.state().reset_faults();
    }
}

impl File {
    /// Creates a file whose content is durable.
    fn synced(bytes: &[u8]) -> Self {
        Self {
            bytes: bytes.to_vec(),
            durable: bytes.to_vec(),
            dirty: BTreeSet::new(),
        }
    }

    /// Modifies the content, and makes the result durable.
    fn change<T>(&mut self, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let result = change(&mut self.bytes);
        self.durable.clone_from(&self.bytes);
        self.dirty.clear();
        result
    }

    /// Simulates a power failure. Only a random subset of the dirty sectors reaches the disk, and
    /// any change to the file's length may be lost.
    fn tear(&mut self, random: &mut Random) {
        let length = random.pick(&[self.durable.len(), self.bytes.len()]);
        for sector in mem::take(&mut self.dirty) {
            if random.chance(500) {
                self.write_back(sector);
            }
        }
        self.durable.resize(length, 0);
        self.bytes.clone_from(&self.durable);
    }

    /// Writes to the page cache. `seed` selects which of the affected dirty sectors are written
    /// back first.
    fn write(&mut self, bytes: &[u8], offset: usize, seed: u64) {
        if bytes.is_empty() {
            return;
        }
        let end = offset + bytes.len();
        let sectors = offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        let rewritten: Vec<usize> = self.dirty.range(sectors.clone()).copied().collect();
        self.write_back_some(rewritten, seed);
        if end > self.bytes.len() {
            self.bytes.resize(end, 0);
        }
        self.bytes[offset..end].copy_from_slice(bytes);
        self.dirty.extend(sectors);
    }

    fn set_length(&mut self, length: usize) {
        let before = self.bytes.len();
        self.bytes.resize(length, 0);
        self.dirty.retain(|sector| sector * SECTOR_BYTES < length);
        if before < length {
            let new = before / SECTOR_BYTES..length.div_ceil(SECTOR_BYTES);
            self.dirty.extend(new);
        }
    }

    fn sync(&mut self) {
        for sector in mem::take(&mut self.dirty) {
            self.write_back(sector);
        }
        self.durable.resize(self.bytes.len(), 0);
    }

    /// Simulates a failed sync: all pages are marked clean, but only some are written.
    fn fail_to_sync(&mut self, seed: u64) {
        let dirty = mem::take(&mut self.dirty);
        self.write_back_some(dirty, seed);
    }

    /// Writes back about half of these sectors, which `seed` selects.
    fn write_back_some(&mut self, sectors: impl IntoIterator<Item = usize>, seed: u64) {
        for sector in sectors {
            if mix(seed + sector as u64).is_multiple_of(2) {
                self.write_back(sector);
            }
        }
    }

    fn write_back(&mut self, sector: usize) {
        let start = sector * SECTOR_BYTES;
        let end = (start + SECTOR_BYTES).min(self.bytes.len());
        if end > self.durable.len() {
            self.durable.resize(end, 0);
        }
        self.durable[start..end].copy_from_slice(&self.bytes[start..end]);
    }
}

impl State {
    fn reset_faults(&mut self) {
        self.failure = None;
        self.has_lost_power = false;
        self.has_failed_operation = false;
        self.locks.clear();
    }

    /// Makes the oldest `count` pending moves durable.
    fn commit_moves(&mut self, count: usize) {
        let count = count.min(self.moves.len());
        for (from, to, id) in self.moves.drain(..count).flat_map(|moved| moved.files) {
            if self.durable.get(&from) == Some(&id) {
                self.durable.remove(&from);
            }
            self.durable.insert(to, id);
        }
    }

    /// Counts an operation, and returns an error if it is scheduled to fail.
    fn begin_operation(&mut self) -> io::Result<()> {
        self.operations += 1;
        match self.failure {
            _ if self.has_lost_power => Err(io::Error::other("simulated power failure")),
            Some((at, failure)) if self.operations > at => {
                self.failure = None;
                self.has_lost_power = failure == Failure::Power;
                self.has_failed_operation = true;
                Err(io::Error::other("simulated I/O error"))
            }
            _ => Ok(()),
        }
    }

    fn begin_read(&mut self) -> io::Result<()> {
        self.reads += 1;
        let fails = |one_in| mix(self.reads).is_multiple_of(one_in);
        if !self.failing_reads.is_some_and(fails) {
            return Ok(());
        }
        self.has_failed_to_read = true;
        self.has_failed_operation = true;
        Err(io::Error::other("simulated read error"))
    }

    fn used(&self) -> u64 {
        let lengths = self.live.values().map(|id| self.files[*id].bytes.len());
        lengths.sum::<usize>() as u64
    }

    /// Returns an error if the disk has no room to extend a file to `length`.
    fn check_space(&mut self, id: usize, length: usize) -> io::Result<()> {
        let extra_bytes = length.saturating_sub(self.files[id].bytes.len()) as u64;
        if extra_bytes > 0
            && self
                .capacity
                .is_some_and(|capacity| self.used() + extra_bytes > capacity)
        {
            self.has_failed_operation = true;
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let id = self
            .state()
            .live
            .get(path)
            .copied()
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(self.file(path, id)))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        state.begin_operation()?;
        let id = state.files.len();
        state.files.push(File::default());
        state.live.insert(path.to_path_buf(), id);
        Ok(Arc::new(self.file(path, id)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin_operation()?;
        let inside = state.live.iter().filter(|(path, _)| path.starts_with(from));
        let renamed = |(path, id): (&PathBuf, &usize)| {
            let rest = path.iter().skip(from.iter().count());
            (path.clone(), to.iter().chain(rest).collect(), *id)
        };
        let files: Vec<(PathBuf, PathBuf, usize)> = inside.map(renamed).collect();
        if files.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        for (old, new, id) in &files {
            state.live.remove(old);
            state.live.insert(new.clone(), *id);
        }
        let paths = files.iter().flat_map(|(old, new, _)| [old, new]);
        let paths = paths.map(PathBuf::as_path).chain([from, to]);
        let directories: BTreeSet<_> = paths.filter_map(Path::parent).map(PathBuf::from).collect();
        if directories.len() > 1 {
            state.moves.push(Move { directories, files });
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin_operation()?;
        let removed = state.live.remove(path);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = self.state();
        let inside = state
            .live
            .keys()
            .filter_map(|path| path.strip_prefix(dir).ok());
        let names = inside.filter_map(|path| path.iter().next()?.to_str());
        let names: BTreeSet<String> = names.map(String::from).collect();
        Ok(names.into_iter().collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin_operation()?;
        let latest = state
            .moves
            .iter()
            .rposition(|moved| moved.directories.contains(dir));
        state.commit_moves(latest.map_or(0, |at| at + 1));
        let is_in_dir = |path: &Path| path.parent() == Some(dir);
        let state = &mut *state;
        state.durable.retain(|path, _| !is_in_dir(path));
        let names = state.live.iter().filter(|(path, _)| is_in_dir(path));
        let names = names.map(|(path, id)| (path.clone(), *id));
        state.durable.extend(names);
        Ok(())
    }

    fn create_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn device(&self, path: &Path) -> Option<u64> {
        let state = self.state();
        if state.is_mounted && path == Path::new(LOG_DIR) {
            return Some(1);
        }
        let exists = state.live.keys().any(|file| file.starts_with(path));
        (exists || path.parent().is_none()).then_some(0)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        if !self.state().locks.insert(path.to_path_buf()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(SimLock {
            disk: self.clone(),
            path: path.to_path_buf(),
        }))
    }
}

impl DiskFile for SimFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        let offset = offset as usize;
        let outcome = state.begin_operation();
        let written = match outcome {
            Ok(()) => bytes.len(),
            // A failed write is partial.
            Err(_) => bytes.len() / 2,
        };
        state.check_space(self.id, offset + written)?;
        let seed = state.operations;
        state.files[self.id].write(&bytes[..written], offset, seed);
        outcome
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.disk.state();
        if self.can_fail_to_read {
            state.begin_read()?;
        }
        let bytes = &state.files[self.id].bytes;
        let from = (offset as usize).min(bytes.len());
        let count = buffer.len().min(bytes.len() - from);
        buffer[..count].copy_from_slice(&bytes[from..from + count]);
        Ok(count)
    }

    fn sync_data(&self) -> io::Result<()> {
        let sync_time = self.disk.state().sync_time;
        thread::sleep(sync_time);
        let mut state = self.disk.state();
        let outcome = state.begin_operation();
        let seed = state.operations;
        let has_lost_power = state.has_lost_power;
        let file = &mut state.files[self.id];
        match &outcome {
            Ok(()) => file.sync(),
            Err(_) if has_lost_power => {}
            Err(_) => file.fail_to_sync(seed),
        }
        outcome
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.begin_operation()?;
        state.check_space(self.id, bytes as usize)?;
        let seed = state.operations;
        let file = &mut state.files[self.id];
        let length = file.bytes.len();
        if bytes as usize > length {
            file.write(&vec![0; bytes as usize - length], length, seed);
        }
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.disk.state().files[self.id].bytes.len() as u64)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        Ok(self.disk.state().live.get(path) == Some(&self.id))
    }
}
