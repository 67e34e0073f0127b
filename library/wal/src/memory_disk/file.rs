//! The files of a `MemoryDisk`.

use std::io::{self, ErrorKind};
use std::mem;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::MemoryDisk;
use crate::disk::{DiskFile, DiskLock};

/// A file, which exists as long as it has a name or an open handle.
#[derive(Clone, Default)]
pub(super) struct SharedFile {
    pub(super) state: Arc<Mutex<FileState>>,
}

#[derive(Default)]
pub(super) struct FileState {
    /// The start of the file. The remaining bytes up to `length` are zeros.
    pub(super) data: Vec<u8>,
    length: usize,
    is_locked: bool,
}

impl SharedFile {
    pub(super) fn truncate(&self) {
        let mut state = self.state.lock();
        state.data = Vec::new();
        state.length = 0;
    }
}

pub(super) struct OpenFile {
    pub(super) disk: MemoryDisk,
    pub(super) file: SharedFile,
}

impl DiskFile for OpenFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let start = to_usize(offset)?;
        let end = start + bytes.len();
        let mut state = self.file.state.lock();
        state.length = state.length.max(end);
        // The log writes zeros ahead of its appends, which do not have to be stored.
        if start >= state.data.len() && is_zero(bytes) {
            return Ok(());
        }
        if end > state.data.len() {
            state.data.resize(start, 0);
            state.data.extend_from_slice(bytes);
        } else {
            state.data[start..end].copy_from_slice(bytes);
        }
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let start = to_usize(offset)?;
        let state = self.file.state.lock();
        let count = buffer.len().min(state.length.saturating_sub(start));
        let stored = state.data.get(start..).unwrap_or_default();
        let (head, zeros) = buffer[..count].split_at_mut(count.min(stored.len()));
        head.copy_from_slice(&stored[..head.len()]);
        zeros.fill(0);
        Ok(count)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.file.state.lock();
        state.length = state.length.max(to_usize(bytes)?);
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.state.lock().length as u64)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        let named = self.disk.tree.lock().file(path);
        Ok(named.is_ok_and(|named| Arc::ptr_eq(&named.state, &self.file.state)))
    }
}

pub(super) struct FileLock(SharedFile);

impl FileLock {
    pub(super) fn acquire(file: SharedFile) -> io::Result<Self> {
        if mem::replace(&mut file.state.lock().is_locked, true) {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(Self(file))
    }
}

impl DiskLock for FileLock {}

impl Drop for FileLock {
    fn drop(&mut self) {
        self.0.state.lock().is_locked = false;
    }
}

fn to_usize(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(|_| ErrorKind::FileTooLarge.into())
}

/// Compares whole blocks, which is fast even in an unoptimized build.
fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4096] = [0; 4096];
    let mut blocks = bytes.chunks(ZEROS.len());
    blocks.all(|block| ZEROS.starts_with(block))
}
