//! An in-memory disk with realistic failure modes.
//!
//! After a power failure, unsynced data may be intact, lost or torn. After a failed sync, some data
//! remains readable but is lost at the next power failure. A file name is durable only after its
//! directory has been synced. Any operation can fail, and the disk can fill up.

mod file;
mod operations;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};

use parking_lot::{Mutex, MutexGuard};

use self::file::File;
use super::random::{Random, mix};

/// The unit in which a write is atomic.
pub const SECTOR_BYTES: usize = 512;
/// The directory for the state machine's files.
pub const STATE_DIR: &str = "state";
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
    reports_free_space: bool,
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

/// The in-memory disk of a simulated replica. Clones refer to the same disk.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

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
            files: state.files.iter().map(|file| File::synced(&file.bytes)).collect(),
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
        state.live.iter().map(|(path, id)| (path.clone(), state.files[*id].bytes.clone())).collect()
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
        state.commit_moves(usize::MAX);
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

    /// Makes the disk report its free space while that is limited, so that logs leave some.
    pub fn report_free_space(&self) {
        self.state().reports_free_space = true;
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

    /// Simulates a power failure and reboot. Only part of the unsynced data survives, and either
    /// all or none of the unsynced changes to directories.
    pub fn cut_power(&self, random: &mut Random) {
        let mut state = self.state();
        let state = &mut *state;
        if random.chance_permille(500) {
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
    pub fn restart_process(&self) {
        self.state().reset_faults();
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
            && self.capacity.is_some_and(|capacity| self.used() + extra_bytes > capacity)
        {
            self.has_failed_operation = true;
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}
