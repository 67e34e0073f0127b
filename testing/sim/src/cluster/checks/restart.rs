//! A start must find the log and the vote as the last append left them on the disk. A crash may also leave a part of an append
//! that has not ended.

use std::collections::BTreeMap;

use little_raft::raw::Position;
use little_raft::storage::Write;
use little_raft_core::{Entry, Restored};

use super::image::Image;

/// The content that a disk must give back at the next start.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// Whether the directory was opened before. A new one holds nothing.
    pub(super) is_known: bool,
    /// The writes of an append that has not ended.
    unfinished: Vec<Write>,
    /// All entries that were ever appended. Two entries at one position are equal (Raft, section 5.3).
    entries: BTreeMap<Position, Entry>,
    /// The log that the last start has found.
    found: Image,
    /// The first difference that a start has found.
    difference: Option<String>,
}

impl Kept {
    pub(super) fn begin(&mut self, writes: &[Write]) {
        self.unfinished = writes.to_vec();
        let entries = writes.iter().flat_map(|write| write.entries.iter());
        let entries = entries.map(|entry| (entry.position, entry.clone()));
        self.entries.extend(entries);
    }

    pub(super) fn end(&mut self) {
        self.unfinished.clear();
    }

    /// Compares what a start has found with `log`, which was on the disk after the last append that ended.
    pub(super) fn compare(&mut self, log: &Image, restored: &Restored) {
        let found = Image::restored(restored);
        if self.is_known && self.difference.is_none() {
            let differs = !self.may_leave(log, &found);
            let text = || format!("the disk held {log}. The start finds {found}");
            self.difference = differs
                .then(text)
                .or_else(|| self.changed_entry(&restored.tail));
        }
        self.is_known = true;
        self.found = found;
        self.unfinished.clear();
    }

    /// Returns what was forgotten, if anything. `log` is on the disk once the start is complete.
    ///
    /// A start lets the log begin anew after a snapshot, but only if the snapshot has an entry that the log lacks.
    pub(super) fn take_difference(&mut self, log: &Image) -> Option<String> {
        let (found, base) = (&self.found, log.base.position);
        let is_dropped = found.term_at(base.index) == Some(base.term) && !log.continues(found);
        let dropped = is_dropped.then(|| format!("the start finds {found}, and leaves {log}"));
        self.difference.take().or(dropped)
    }

    /// Whether a crash may leave `found` on a disk that held `log`.
    fn may_leave(&self, log: &Image, found: &Image) -> bool {
        let mut log = log.clone();
        let mut unfinished = self.unfinished.iter();
        while log != *found {
            let Some(write) = unfinished.next() else {
                return false;
            };
            log.take(write);
        }
        true
    }

    fn changed_entry(&self, found: &[Entry]) -> Option<String> {
        let written = |entry: &Entry| self.entries.get(&entry.position);
        let mut pairs = found.iter().filter_map(|entry| Some((entry, written(entry)?)));
        let (found, written) = pairs.find(|(found, written)| found != written)?;
        Some(format!("the start finds {found:?}, written as {written:?}"))
    }
}
