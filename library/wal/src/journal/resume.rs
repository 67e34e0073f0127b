//! Continues a journal after a crash, so that its logs neither replay nor join it.
//!
//! A resumed log is in the state in which its process was killed, so no other rule applies to it
//! afterward. A log that cannot be resumed is replayed instead.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::Arc;

use littleraft_core::Identity;
use parking_lot::Mutex;

use super::replay::{marked_manifest, write_extents};
use super::{Journal, MarkedLog, State, StoredJournal, options};
use crate::disk::Disk;
use crate::error::Error;
use crate::fs::Dir;
use crate::manifest::Mark;
use crate::open::{OfflineWal, RecoveredLog};
use crate::wal::{Options, Wal};

/// The copies of each log that was in the journal at the crash, by directory. They are locked while
/// the log is resumed or replayed, and dropped afterward.
pub(super) type CrashedLogs = BTreeMap<PathBuf, Mutex<Option<StoredJournal>>>;

impl Journal {
    /// Continues the journal in `dir`, unless none of the `logs` needs it, or space is low. New
    /// marks are derived from the `random` number, so that they repeat none of an earlier process.
    ///
    /// # Errors
    ///
    /// Fails if the journal or a manifest cannot be read. No copy has then been dropped.
    pub fn resume(
        disk: Arc<dyn Disk>,
        dir: &Path,
        logs: Vec<PathBuf>,
        random: u64,
        trim_bytes: usize,
    ) -> Result<Option<Arc<Self>>, Error> {
        let Some(own) = OfflineWal::read(disk.clone(), dir, options(trim_bytes))? else {
            return Ok(None);
        };
        let mut stored = StoredJournal::of(&own, dir)?;
        let bytes = stored.logs.values().flatten().map(|extent| extent.bytes.len()).sum();
        let mut crashed = CrashedLogs::new();
        for dir in logs {
            let mark = marked_manifest(Dir::new(&*disk, &dir))?.and_then(|found| found.mark());
            if let Some(mark) = mark.filter(|mark| mark.journal == stored.id) {
                let logs = stored.logs.remove_entry(&mark.log).into_iter().collect();
                crashed.insert(dir, Mutex::new(Some(StoredJournal { id: stored.id, logs })));
            }
        }
        if crashed.is_empty() {
            return Ok(None);
        }
        let (last, first) = (own.restored().last, random >> 1);
        let (numbers, crashed_count) = (first..first, crashed.len());
        let state = State { last, numbers, crashed_count, bytes, ..State::default() };
        let mut wal = own.open()?;
        // After a torn write, even a trim needs the next segment.
        let has_space = !wal.maintenance()?.low_space;
        Ok(has_space.then(|| Self::new(wal, trim_bytes, state, crashed)))
    }

    /// Like [`Wal::open`], but for a log that may have a mark. It stays in this journal if it was
    /// there at the crash, and is [released](Self::release) otherwise.
    ///
    /// # Errors
    ///
    /// See [`Wal::open`].
    pub fn open_log(
        self: &Arc<Self>,
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
        new: &Identity,
    ) -> Result<(Wal, RecoveredLog), Error> {
        // The ordinary start reports any cause that persists.
        if let Ok(Some(resumed)) = self.resume_log(disk.clone(), dir, options) {
            return Ok(resumed);
        }
        self.release(dir)?;
        Wal::open(disk, dir, options, new)
    }

    /// Makes the closed log in `dir` complete without this journal, and removes its mark. If the
    /// journal does not have its copies, the log counts as corrupt.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, after which the call can be repeated.
    pub fn release(&self, dir: &Path) -> Result<(), Error> {
        self.replay_crashed(dir)?;
        MarkedLog::open(&*self.disk, dir)?.map_or(Ok(()), |log| log.release(Some(self)))
    }

    /// Replays the copies from before the crash, unless the log has them.
    pub(super) fn replay_crashed(&self, dir: &Path) -> Result<(), Error> {
        let Some(mut copies) = self.crashed.get(dir).map(Mutex::lock) else { return Ok(()) };
        if let Some(stored) = &*copies
            && let Some(log) = MarkedLog::open(&*self.disk, dir)?
        {
            log.replay(stored)?;
        }
        *copies = None;
        Ok(())
    }

    /// Opens a log with its mark. Its newest copies become its unwritten batches again.
    fn resume_log(
        self: &Arc<Self>,
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
    ) -> Result<Option<(Wal, RecoveredLog)>, Error> {
        let Some(mut copies) = self.crashed.get(dir).map(Mutex::lock) else { return Ok(None) };
        // A copy proves that the mark is durable, and a gap that the batches before it were synced.
        let Some((number, newest)) = copies.as_ref().and_then(StoredJournal::newest) else {
            return Ok(None);
        };
        let mark = Mark { journal: self.id, log: number, is_lost: false };
        let log = MarkedLog::open(&*disk, dir)?.filter(|log| log.manifest.mark() == Some(mark));
        let Some(MarkedLog { dir: data_dir, manifest, lock }) = log else { return Ok(None) };

        let start = newest.at.max(manifest.listed().synced);
        if start < newest.end() {
            // Crash recovery reads the segment, for which the page cache is enough.
            write_extents(data_dir, slice::from_ref(newest))?;
        }
        let log = OfflineWal::scan(disk, dir, options, manifest, lock)?;
        let shared = log.wal.shared.clone();
        let end = shared.index.read().synced;
        if end < newest.end() {
            return Ok(None);
        }
        // If a batch without a copy follows, `make_durable` syncs the segment instead.
        if start < end && end == newest.end() {
            let unsynced = &newest.bytes[(start.offset - newest.at.offset) as usize..];
            shared.unwritten.push(&log.wal.active, start.offset, unsynced);
        }
        let (mut wal, recovered) = log.make_durable()?;
        wal.journal = Some((self.clone(), mark));
        let state = &mut *self.state.lock();
        state.add(number, shared);
        state.resumed.insert(number);
        *copies = None;
        Ok(Some((wal, recovered)))
    }
}
