//! The operations that a replica performs on a simulated disk, which are subject to its faults.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, thread};

use littleraft::disk::{Disk, DiskFile, DiskLock};

use super::file::File;
use super::{LOG_DIR, Move, STATE_DIR, SimDisk, State};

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
    fn file(&self, path: &Path, id: usize) -> SimFile {
        SimFile { disk: self.clone(), id, can_fail_to_read: !path.starts_with(STATE_DIR) }
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let id = self.state().live.get(path).copied().ok_or(io::ErrorKind::NotFound)?;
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
        // A deleted file must not return at its old path once its directory has moved.
        let State { live, durable, .. } = &mut *state;
        durable.retain(|path, _| !path.starts_with(from) || live.contains_key(path));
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
        let inside = state.live.keys().filter_map(|path| path.strip_prefix(dir).ok());
        let names = inside.filter_map(|path| path.iter().next()?.to_str());
        let names: BTreeSet<String> = names.map(String::from).collect();
        Ok(names.into_iter().collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin_operation()?;
        let latest = state.moves.iter().rposition(|moved| moved.directories.contains(dir));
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

    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        let state = self.state();
        let capacity = state.capacity.filter(|_| state.reports_free_space)?;
        Some(capacity.saturating_sub(state.used()))
    }

    fn device(&self, path: &Path) -> io::Result<Option<u64>> {
        let state = self.state();
        if state.is_mounted && path == Path::new(LOG_DIR) {
            return Ok(Some(1));
        }
        let exists = state.live.keys().any(|file| file.starts_with(path));
        Ok((exists || path.parent().is_none()).then_some(0))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        if !self.state().locks.insert(path.to_path_buf()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(SimLock { disk: self.clone(), path: path.to_path_buf() }))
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
