//! A disk in memory that fails like a real one. After a power cut, data that was not flushed may be there, lost or
//! torn. A failed flush loses data that can still be read until then. The name of a file is durable once its directory
//! was flushed. Operations fail, and the disk can be full.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use little_raft_wal::{Disk, DiskFile, DiskLock};

use crate::random::{Random, mix};

pub(super) const SECTOR_BYTES: usize = 512;
/// The directory of the state machines.
pub(super) const MACHINE_DIR: &str = "machine";

/// How an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The power fails. This operation fails, and so do all after it.
    Power,
    /// Only this operation fails. If it is a flush, some of the data never reaches the disk, and no later flush writes
    /// it.
    Error,
}

#[derive(Default)]
struct State {
    files: Vec<File>,
    /// The names that programs see, and the names that a power cut leaves.
    live: BTreeMap<PathBuf, usize>,
    durable: BTreeMap<PathBuf, usize>,
    locks: BTreeSet<PathBuf>,
    operations: u64,
    failure: Option<(u64, Failure)>,
    is_dead: bool,
    room: Option<u64>,
    /// One of this many reads fails.
    failing_reads: Option<u64>,
    reads: u64,
    has_failed_to_read: bool,
    /// Whether an operation has failed since the last start.
    is_disturbed: bool,
    /// How long a flush takes, in real time.
    flush_time: Duration,
}

/// A file. Programs see the pages in memory, and the system writes the changed ones to the disk.
#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    /// The data that a power cut leaves for certain.
    durable: Vec<u8>,
    /// The sectors that were written since the last flush.
    dirty: BTreeSet<usize>,
}

/// The disk of a simulated replica, in memory. Clones are the same disk.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

struct SimFile {
    disk: SimDisk,
    id: usize,
    /// Reads of a state machine's own files don't fail, because it could not report that while it applies a command.
    can_fail_to_read: bool,
}

struct SimLock(SimDisk, PathBuf);

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.0.state().locks.remove(&self.1);
    }
}

impl SimDisk {
    /// Returns the paths of all files.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.state().live.keys().cloned().collect()
    }

    /// Returns the size of all files together, in bytes.
    pub fn used(&self) -> u64 {
        self.state().used()
    }

    /// Changes a file without an operation of the disk.
    ///
    /// # Panics
    /// If there is no file at `path`.
    pub fn change<T>(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut state = self.state();
        let id = *state.live.get(path).expect("it is there");
        let file = &mut state.files[id];
        let changed = change(&mut file.bytes);
        file.durable.clone_from(&file.bytes);
        file.dirty.clear();
        changed
    }

    /// Returns another disk with all that programs see on this one.
    pub(super) fn copy(&self) -> Self {
        let state = self.state();
        let file = |file: &File| File {
            bytes: file.bytes.clone(),
            durable: file.bytes.clone(),
            dirty: BTreeSet::new(),
        };
        let copy = State {
            files: state.files.iter().map(file).collect(),
            live: state.live.clone(),
            durable: state.live.clone(),
            ..State::default()
        };
        Self(Arc::new(Mutex::new(copy)))
    }

    /// Removes a file without an operation of the disk. A program that has it open does not notice.
    pub(super) fn lose(&self, path: &Path) {
        let mut state = self.state();
        state.live.remove(path);
        state.durable.remove(path);
    }

    /// Sets the length of a file, in bytes. New bytes are zeros.
    ///
    /// # Errors
    /// If there is no room, or the disk fails.
    ///
    /// # Panics
    /// If there is no file at `path`.
    pub fn set_length(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let mut state = self.state();
        state.begin()?;
        let id = *state.live.get(path).expect("it is there");
        state.grow(id, bytes as usize)?;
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets an operation fail: the next one after this many.
    pub(super) fn fail_after(&self, operations: u64, failure: Failure) {
        let mut state = self.state();
        state.failure = Some((state.operations + operations, failure));
    }

    /// Cancels a planned failure.
    pub(super) fn stay_whole(&self) {
        self.state().failure = None;
    }

    /// Sets the free room, in bytes. `None` is no limit.
    pub(super) fn set_room(&self, more: Option<u64>) {
        let mut state = self.state();
        let used = state.used();
        state.room = more.map(|more| used + more);
    }

    /// Lets each flush take so long, in real time. Only for replicas with threads.
    #[cfg(test)]
    pub(super) fn set_flush_time(&self, flush_time: Duration) {
        self.state().flush_time = flush_time;
    }

    /// Lets one of this many reads of the log and of snapshots fail, or none.
    pub(super) fn fail_reads(&self, one_in: Option<u64>) {
        self.state().failing_reads = one_in;
    }

    /// Whether a read has failed since the last call.
    pub(super) fn has_failed_to_read(&self) -> bool {
        mem::take(&mut self.state().has_failed_to_read)
    }

    /// Cuts the power and restores it. Data that was not flushed is partly there.
    pub(super) fn cut_power(&self, random: &mut Random) {
        let mut state = self.state();
        let state = &mut *state;
        if random.chance(500) {
            state.live = state.durable.clone();
        }
        state.durable = state.live.clone();
        for file in &mut state.files {
            file.tear(random);
        }
        state.revive();
    }

    /// Whether an operation has failed since the last start. Then the replica may stop.
    pub(super) fn is_disturbed(&self) -> bool {
        self.state().is_disturbed
    }

    /// Cancels a planned power cut. Returns false if the power is already gone.
    pub(super) fn power_stays(&self) -> bool {
        let mut state = self.state();
        let power = |(_, failure): &mut (u64, Failure)| *failure == Failure::Power;
        state.failure.take_if(power);
        !state.is_dead
    }

    pub(super) fn has_lost_power(&self) -> bool {
        self.state().is_dead
    }

    /// The process ends, but the machine runs on. All that was written is there.
    pub(super) fn survive_kill(&self) {
        self.state().revive();
    }
}

impl File {
    /// Cuts the power: some of the changed sectors were written to the disk, and perhaps the new length.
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

    /// Writes to the pages in memory. `chance` decides which of the sectors that were changed before are on the disk
    /// already.
    fn write(&mut self, bytes: &[u8], offset: usize, chance: u64) {
        if bytes.is_empty() {
            return;
        }
        let end = offset + bytes.len();
        let sectors = offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        let again: Vec<usize> = self.dirty.range(sectors.clone()).copied().collect();
        again
            .into_iter()
            .filter(|sector| mix(chance + *sector as u64).is_multiple_of(2))
            .for_each(|sector| self.write_back(sector));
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

    fn flush(&mut self) {
        mem::take(&mut self.dirty)
            .into_iter()
            .for_each(|sector| self.write_back(sector));
        self.durable.resize(self.bytes.len(), 0);
    }

    /// Lets a flush fail: all pages count as written, but some are not.
    fn fail_to_flush(&mut self, chance: u64) {
        mem::take(&mut self.dirty)
            .into_iter()
            .filter(|sector| mix(chance + *sector as u64).is_multiple_of(2))
            .for_each(|sector| self.write_back(sector));
    }

    fn write_back(&mut self, sector: usize) {
        let begin = sector * SECTOR_BYTES;
        let end = (begin + SECTOR_BYTES).min(self.bytes.len());
        if end > self.durable.len() {
            self.durable.resize(end, 0);
        }
        self.durable[begin..end].copy_from_slice(&self.bytes[begin..end]);
    }
}

impl State {
    fn revive(&mut self) {
        (self.failure, self.is_dead, self.is_disturbed) = (None, false, false);
        self.locks.clear();
    }

    /// Returns an error if the operation is to fail.
    fn begin(&mut self) -> io::Result<()> {
        self.operations += 1;
        match self.failure {
            _ if self.is_dead => Err(io::Error::other("the power is gone")),
            Some((at, failure)) if self.operations > at => {
                self.failure = None;
                self.is_dead = failure == Failure::Power;
                self.is_disturbed = true;
                Err(io::Error::other("a simulated failure"))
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
        self.is_disturbed = true;
        Err(io::Error::other("a simulated failure to read"))
    }

    fn used(&self) -> u64 {
        let lengths = self.live.values().map(|id| self.files[*id].bytes.len());
        lengths.sum::<usize>() as u64
    }

    fn grow(&mut self, id: usize, length: usize) -> io::Result<()> {
        let more = length.saturating_sub(self.files[id].bytes.len()) as u64;
        if more > 0 && self.room.is_some_and(|room| self.used() + more > room) {
            self.is_disturbed = true;
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let id = self.state().live.get(path).copied();
        let id = id.ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(self.file(path, id)))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        state.begin()?;
        let id = state.files.len();
        state.files.push(File::default());
        state.live.insert(path.to_path_buf(), id);
        Ok(Arc::new(self.file(path, id)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin()?;
        let id = state.live.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.live.insert(to.to_path_buf(), id);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin()?;
        let removed = state.live.remove(path);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = self.state();
        let paths = state.live.keys();
        let inside = paths.filter_map(|path| path.strip_prefix(dir).ok());
        let names = inside.filter_map(|path| path.iter().next()?.to_str());
        let names: BTreeSet<String> = names.map(String::from).collect();
        Ok(names.into_iter().collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin()?;
        let is_here = |path: &Path| path.parent() == Some(dir);
        let state = &mut *state;
        state.durable.retain(|path, _| !is_here(path));
        let names = state.live.iter().filter(|(path, _)| is_here(path));
        let names = names.map(|(path, id)| (path.clone(), *id));
        state.durable.extend(names);
        Ok(())
    }

    fn create_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        if !self.state().locks.insert(path.to_path_buf()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(SimLock(self.clone(), path.to_path_buf())))
    }
}

impl DiskFile for SimFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        let offset = offset as usize;
        let outcome = state.begin();
        let written = match outcome {
            Ok(()) => bytes.len(),
            // Only a part is written.
            Err(_) => bytes.len() / 2,
        };
        state.grow(self.id, offset + written)?;
        let chance = state.operations;
        state.files[self.id].write(&bytes[..written], offset, chance);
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
        let flush_time = self.disk.state().flush_time;
        thread::sleep(flush_time);
        let mut state = self.disk.state();
        let (outcome, chance) = (state.begin(), state.operations);
        let is_dead = state.is_dead;
        let file = &mut state.files[self.id];
        match &outcome {
            Ok(()) => file.flush(),
            Err(_) if is_dead => {}
            Err(_) => file.fail_to_flush(chance),
        }
        outcome
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.begin()?;
        state.grow(self.id, bytes as usize)?;
        let chance = state.operations;
        let file = &mut state.files[self.id];
        let length = file.bytes.len();
        if bytes as usize > length {
            file.write(&vec![0; bytes as usize - length], length, chance);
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
