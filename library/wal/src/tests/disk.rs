//! An in-memory disk that can lose unsynced data, tear writes, fail and fill up. It also records
//! its operations.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{Disk, DiskFile, DiskLock};

/// A disk operation that can be lost or can fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Create(PathBuf),
    Write(PathBuf, u64, usize),
    Sync(PathBuf),
    Reserve(PathBuf, u64),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    SyncDir,
}

/// The size of a page of the page cache.
const PAGE_BYTES: usize = 4096;

#[derive(Clone, Default)]
struct Content {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// The pages that a failed fsync has marked clean. They are not written back until they are
    /// modified again.
    lost_pages: BTreeSet<usize>,
}

impl Content {
    fn durable(bytes: Vec<u8>) -> Self {
        Self { live: bytes.clone(), durable: bytes, lost_pages: BTreeSet::new() }
    }

    fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        self.live[offset..end].copy_from_slice(bytes);
        let pages = offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES);
        self.lost_pages.retain(|page| !pages.contains(page));
    }

    fn sync(&mut self) {
        let before = std::mem::replace(&mut self.durable, self.live.clone());
        for page in &self.lost_pages {
            let begin = page * PAGE_BYTES;
            let lost = self.durable.iter_mut().skip(begin).take(PAGE_BYTES);
            let old = before.iter().skip(begin).chain(std::iter::repeat(&0));
            lost.zip(old).for_each(|(byte, old)| *byte = *old);
        }
    }

    /// Simulates a failed fsync on Linux ("fsyncgate"): the unsynced bytes remain readable, but
    /// never reach the disk.
    fn fail_sync(&mut self) {
        let differs = |page: &usize| {
            let page = |bytes: &[u8]| {
                let bytes = bytes.iter().skip(page * PAGE_BYTES).take(PAGE_BYTES);
                bytes.copied().collect::<Vec<u8>>()
            };
            page(&self.live) != page(&self.durable)
        };
        let pages = 0..self.live.len().div_ceil(PAGE_BYTES);
        self.lost_pages = pages.filter(differs).collect();
    }
}

#[derive(Default)]
struct State {
    contents: Vec<Content>,
    live: BTreeMap<PathBuf, usize>,
    durable: BTreeMap<PathBuf, usize>,
    locks: BTreeSet<PathBuf>,
    ops: Vec<Op>,
    written: u64,
    /// The number of written bytes at which the power fails.
    cut_at: Option<u64>,
    /// The number of the operation that fails, and its error.
    fault: Option<(usize, io::ErrorKind)>,
    /// The disk's capacity in bytes.
    capacity: Option<u64>,
    /// Whether overwriting needs free space, as on btrfs.
    copies_on_write: bool,
    /// The free space that the disk reports, regardless of `capacity`.
    free_bytes: Option<u64>,
    /// The number of files that may still be opened.
    descriptors: Option<usize>,
    /// A file whose reads fail.
    unreadable: Option<PathBuf>,
    before_next_read: Option<Box<dyn FnOnce() + Send>>,
    before_next_sync: Option<(PathBuf, Box<dyn FnOnce() + Send>)>,
    has_lost_power: bool,
}

/// A simulated disk. [`TestDisk::after_power_cut`] loses everything that was not synced.
#[derive(Clone, Default)]
pub(super) struct TestDisk {
    state: Arc<Mutex<State>>,
}

struct TestFile {
    disk: TestDisk,
    id: usize,
    path: PathBuf,
}

struct TestLock {
    disk: TestDisk,
    path: PathBuf,
}

impl DiskLock for TestLock {}

impl Drop for TestLock {
    fn drop(&mut self) {
        self.disk.state.lock().locks.remove(&self.path);
    }
}

impl TestDisk {
    /// Returns the disk after a power loss, with only synced data and synced directory entries.
    pub(super) fn after_power_cut(&self) -> Arc<Self> {
        self.copy_with(|state| &state.durable, |content| content.durable.clone())
    }

    /// Returns the state of the disk after the process is killed. This is equivalent to a power
    /// loss after all data has been written back.
    pub(super) fn after_kill(&self) -> Arc<Self> {
        self.copy_with(|state| &state.live, |content| content.live.clone())
    }

    /// Returns the disk after a power loss that persisted an arbitrary subset of the unsynced data.
    pub(super) fn after_tear(&self, seed: u64) -> Arc<Self> {
        self.copy_with(|state| &state.durable, |content| torn(content, seed))
    }

    fn copy_with(
        &self,
        names: impl Fn(&State) -> &BTreeMap<PathBuf, usize>,
        bytes: impl Fn(&Content) -> Vec<u8>,
    ) -> Arc<Self> {
        let old = self.state.lock();
        let mut new = State::default();
        for (path, id) in names(&old) {
            let data = bytes(&old.contents[*id]);
            new.live.insert(path.clone(), new.contents.len());
            new.contents.push(Content::durable(data));
        }
        new.durable = new.live.clone();
        let state = Arc::new(Mutex::new(new));
        Arc::new(Self { state })
    }

    pub(super) fn cut_power_after(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.cut_at = Some(state.written + bytes);
    }

    pub(super) fn fail_op(&self, number: usize, kind: io::ErrorKind) {
        let mut state = self.state.lock();
        state.fault = Some((state.ops.len() + number, kind));
    }

    pub(super) fn fail_reads(&self, path: &Path) {
        self.state.lock().unreadable = Some(path.to_path_buf());
    }

    /// Runs `hook` at the start of the next read, as if the reading thread were preempted there.
    pub(super) fn before_next_read(&self, hook: impl FnOnce() + Send + 'static) {
        self.state.lock().before_next_read = Some(Box::new(hook));
    }

    /// Like [`before_next_read`](Self::before_next_read), for the next sync of a file.
    pub(super) fn before_next_sync_of(&self, path: &Path, hook: impl FnOnce() + Send + 'static) {
        self.state.lock().before_next_sync = Some((path.into(), Box::new(hook)));
    }

    pub(super) fn report_free_bytes(&self, bytes: u64) {
        self.state.lock().free_bytes = Some(bytes);
    }

    pub(super) fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    pub(super) fn copy_on_write(&self) {
        self.state.lock().copies_on_write = true;
    }

    /// Sets how many more files this process may open.
    pub(super) fn set_descriptors(&self, count: Option<usize>) {
        self.state.lock().descriptors = count;
    }

    fn file(&self, id: usize, path: &Path) -> Arc<dyn DiskFile> {
        Arc::new(TestFile { disk: self.clone(), id, path: path.to_path_buf() })
    }

    pub(super) fn used(&self) -> u64 {
        self.state.lock().used()
    }

    pub(super) fn written(&self) -> u64 {
        self.state.lock().written
    }

    pub(super) fn take_ops(&self) -> Vec<Op> {
        std::mem::take(&mut self.state.lock().ops)
    }

    pub(super) fn paths(&self) -> Vec<PathBuf> {
        self.state.lock().live.keys().cloned().collect()
    }

    pub(super) fn bytes(&self, path: &Path) -> Vec<u8> {
        let state = self.state.lock();
        state.contents[state.live[path]].live.clone()
    }

    /// Replaces a file's contents, to simulate corruption.
    pub(super) fn set_bytes(&self, path: &Path, bytes: Vec<u8>) {
        let mut state = self.state.lock();
        let id = state.live[path];
        state.contents[id] = Content::durable(bytes);
    }

    pub(super) fn lose_file(&self, path: &Path) {
        let mut state = self.state.lock();
        state.live.remove(path);
        state.durable.remove(path);
    }
}

fn torn(content: &Content, seed: u64) -> Vec<u8> {
    const PART: usize = 32;
    let mut random = fastrand::Rng::with_seed(seed);
    let mut bytes = content.durable.clone();
    bytes.resize(content.live.len(), 0);
    for (number, part) in content.live.chunks(PART).enumerate() {
        let is_persisted = random.bool();
        if is_persisted {
            let begin = number * PART;
            bytes[begin..begin + part.len()].copy_from_slice(part);
        }
    }
    bytes
}

impl State {
    fn begin_operation(&mut self, op: Op) -> io::Result<()> {
        if self.has_lost_power {
            return Err(io::Error::other("simulated power loss"));
        }
        let number = self.ops.len();
        self.ops.push(op);
        match self.fault {
            Some((at, kind)) if at == number => Err(kind.into()),
            _ => Ok(()),
        }
    }

    fn take_descriptor(&mut self) -> io::Result<()> {
        match &mut self.descriptors {
            Some(0) => Err(io::Error::from_raw_os_error(crate::platform::OUT_OF_FILES[0])),
            Some(remaining) => {
                *remaining -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn used(&self) -> u64 {
        let lengths = self.live.values().map(|id| self.contents[*id].live.len());
        lengths.sum::<usize>() as u64
    }

    fn grow(&mut self, id: usize, length: usize) -> io::Result<()> {
        let growth = length.saturating_sub(self.contents[id].live.len()) as u64;
        let needed = if self.copies_on_write { growth.max(PAGE_BYTES as u64) } else { growth };
        if needed > 0 && self.capacity.is_some_and(|capacity| self.used() + needed > capacity) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let live = &mut self.contents[id].live;
        live.resize(live.len().max(length), 0);
        Ok(())
    }
}

impl Disk for TestDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        let id = state.live.get(path).copied();
        let id = id.ok_or(io::ErrorKind::NotFound)?;
        state.take_descriptor()?;
        Ok(self.file(id, path))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        state.begin_operation(Op::Create(path.to_path_buf()))?;
        state.take_descriptor()?;
        let id = match state.live.get(path).copied() {
            Some(id) => id,
            None => {
                let id = state.contents.len();
                state.contents.push(Content::default());
                state.live.insert(path.to_path_buf(), id);
                id
            }
        };
        let content = &mut state.contents[id];
        content.live.clear();
        content.lost_pages.clear();
        Ok(self.file(id, path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.begin_operation(Op::Rename(from.to_path_buf(), to.to_path_buf()))?;
        let id = state.live.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.live.insert(to.to_path_buf(), id);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.begin_operation(Op::Remove(path.to_path_buf()))?;
        let removed = state.live.remove(path);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = self.state.lock();
        let inside = state.live.keys().filter_map(|path| path.strip_prefix(dir).ok());
        let names = inside.filter_map(|path| path.iter().next()?.to_str());
        let names: BTreeSet<String> = names.map(String::from).collect();
        Ok(names.into_iter().collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.begin_operation(Op::SyncDir)?;
        state.take_descriptor()?;
        let is_in_dir = |path: &PathBuf| path.parent() == Some(dir);
        let names: Vec<_> = state
            .live
            .iter()
            .filter(|(path, _)| is_in_dir(path))
            .map(|(path, id)| (path.clone(), *id))
            .collect();
        state.durable.retain(|path, _| !is_in_dir(path));
        state.durable.extend(names);
        Ok(())
    }

    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        let state = self.state.lock();
        match state.capacity {
            Some(capacity) if state.copies_on_write => Some(capacity - state.used()),
            _ => state.free_bytes,
        }
    }

    fn create_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        if !self.state.lock().locks.insert(path.to_path_buf()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(TestLock { disk: self.clone(), path: path.to_path_buf() }))
    }
}

impl DiskFile for TestFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.begin_operation(Op::Write(self.path.clone(), offset, bytes.len()))?;
        let remaining = state.cut_at.map_or(u64::MAX, |cut_at| cut_at - state.written);
        let count = bytes.len().min(usize::try_from(remaining).unwrap_or(usize::MAX));
        let offset = offset as usize;
        state.grow(self.id, offset + count)?;
        state.contents[self.id].write(&bytes[..count], offset);
        state.written += count as u64;
        state.has_lost_power = count < bytes.len();
        if state.has_lost_power {
            return Err(io::Error::other("simulated power loss"));
        }
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let hook = self.disk.state.lock().before_next_read.take();
        if let Some(hook) = hook {
            hook();
        }
        let state = self.disk.state.lock();
        if state.unreadable.as_ref() == Some(&self.path) {
            return Err(io::Error::other("simulated I/O error"));
        }
        let live = &state.contents[self.id].live;
        let from = (offset as usize).min(live.len());
        let count = buffer.len().min(live.len() - from);
        buffer[..count].copy_from_slice(&live[from..from + count]);
        Ok(count)
    }

    fn sync_data(&self) -> io::Result<()> {
        let hook = self.disk.state.lock().before_next_sync.take_if(|(path, _)| *path == self.path);
        if let Some((_, hook)) = hook {
            hook();
        }
        let mut state = self.disk.state.lock();
        let result = state.begin_operation(Op::Sync(self.path.clone()));
        let content = &mut state.contents[self.id];
        match &result {
            Ok(()) => content.sync(),
            Err(_) => content.fail_sync(),
        }
        result
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.begin_operation(Op::Reserve(self.path.clone(), bytes))?;
        state.grow(self.id, bytes as usize)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.disk.state.lock().contents[self.id].live.len() as u64)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        Ok(self.disk.state.lock().live.get(path) == Some(&self.id))
    }
}
