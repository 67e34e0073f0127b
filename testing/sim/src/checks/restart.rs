//! Checks that a restarted replica finds the log and the vote exactly as the last completed append
//! left them. After a crash, part of an unfinished append may also be present.

use std::collections::BTreeMap;

use littleraft::raw::LogId;
use littleraft_core::{Entry, Restored, SnapshotMeta, Write};

use super::image::LogImage;

/// The content that a disk must return at the next startup.
#[derive(Debug, Default)]
pub(super) struct ExpectedContent {
    /// Whether the directory has been opened before. A directory that has never been opened is
    /// empty.
    pub(super) is_known: bool,
    /// Whether a file is corrupt, in which case startup may compact the log.
    pub(super) may_compact: bool,
    /// The writes of the append in progress.
    unfinished: Vec<Write>,
    /// The snapshot metadata of all appends since the last startup, including failed ones.
    bases: BTreeMap<LogId, SnapshotMeta>,
    /// All entries ever appended. Two entries at the same position are equal (Raft §5.3).
    entries: BTreeMap<LogId, Entry>,
    /// The log found at the last startup.
    found: LogImage,
    /// The first difference found at a startup.
    difference: Option<String>,
}

impl ExpectedContent {
    pub(super) fn begin_append(&mut self, writes: &[&Write]) {
        self.unfinished = writes.iter().copied().cloned().collect();
        for base in writes.iter().filter_map(|write| write.base.as_deref()) {
            self.bases.insert(base.position, base.clone());
        }
        let entries = writes.iter().flat_map(|write| write.entries.iter());
        let entries = entries.map(|entry| (entry.position, entry.clone()));
        self.entries.extend(entries);
    }

    pub(super) fn finish_append(&mut self) {
        self.unfinished.clear();
    }

    /// Compares the restored log with `log`, the disk's content after the last completed append.
    pub(super) fn compare(&mut self, log: &LogImage, restored: &Restored) {
        let found = LogImage::from_restored(restored);
        if self.is_known && self.difference.is_none() {
            let differs = !self.is_possible_after_crash(log, &found);
            let text = || format!("the disk held {log}, but startup found {found}");
            self.difference = differs.then(text).or_else(|| self.changed_entry(&restored.tail));
        }
        self.is_known = true;
        self.found = found;
        self.bases.clear();
        self.unfinished.clear();
    }

    /// Describes the data that was lost, if any. `log` is the disk's content after startup.
    ///
    /// A starting replica may reset its log to a snapshot, but only if the snapshot covers an entry
    /// that is missing from the log.
    pub(super) fn take_difference(&mut self, log: &LogImage) -> Option<String> {
        let found = &self.found;
        let base = log.base.position;
        let is_dropped = found.term_at(base.index) == Some(base.term) && !log.continues(found);
        let dropped = is_dropped.then(|| format!("startup found {found}, but kept only {log}"));
        self.difference.take().or(dropped)
    }

    /// Returns whether `found` is a possible result of a crash on a disk that held `log`.
    fn is_possible_after_crash(&self, log: &LogImage, found: &LogImage) -> bool {
        let mut log = log.clone();
        // On a full disk, the WAL stores a compaction ahead of the other writes, to make room.
        let base = found.base.position;
        let may_compact = self.may_compact || self.bases.get(&base) == Some(&found.base);
        let mut unfinished = self.unfinished.iter();
        let is_compacted = |log: &LogImage| {
            let mut compacted = log.clone();
            compacted.reset_to(&found.base);
            may_compact && log.term_at(base.index) == Some(base.term) && compacted == *found
        };
        while log != *found && !is_compacted(&log) {
            let Some(write) = unfinished.next() else {
                return false;
            };
            log.apply(write);
        }
        true
    }

    fn changed_entry(&self, found: &[Entry]) -> Option<String> {
        let written = |entry: &Entry| self.entries.get(&entry.position);
        let mut pairs = found.iter().filter_map(|entry| Some((entry, written(entry)?)));
        let (found, written) = pairs.find(|(found, written)| found != written)?;
        Some(format!("startup found {found:?}, which was written as {written:?}"))
    }
}
