//! Entries in memory, in the runs in which they were appended.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use crate::{Entry, codec_struct};

/// Consecutive entries in memory: the newest ones of a replica's log, or a whole log.
///
/// A run is a slice of entries that were appended or received together. Most readers want exactly such a run, and share
/// it without a copy.
#[derive(Clone, Debug, Default)]
pub struct Runs {
    /// Invariant: no run is empty, and each follows the one before it.
    runs: VecDeque<Run>,
    /// The entries that were appended last. They become a run when somebody reads.
    open: Vec<Entry>,
    /// The bytes of all entries.
    bytes: usize,
}

#[derive(Clone, Debug)]
struct Run {
    entries: Arc<[Entry]>,
    /// The index of the first entry.
    begin: u64,
    bytes: usize,
}

codec_struct! {
    Runs { runs, open, bytes }
    Run { entries, begin, bytes }
}

/// The hash depends only on the entries, not on their runs.
impl Hash for Runs {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.from(0).for_each(|entry| entry.hash(state));
    }
}

impl Runs {
    /// Appends one entry. It must follow the last one.
    pub fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.open.push(entry);
    }

    /// Appends a run. It must follow the last entry, and may be empty.
    pub fn push_run(&mut self, run: Arc<[Entry]>) {
        self.close();
        if !run.is_empty() {
            let run = Run::of(run);
            self.bytes += run.bytes;
            self.runs.push_back(run);
        }
    }

    /// Returns the index of the first entry.
    pub fn begin(&self) -> Option<u64> {
        let open = || self.open.first().map(|entry| entry.position.index);
        self.runs.front().map(|run| run.begin).or_else(open)
    }

    /// Returns the last entry.
    pub fn last(&self) -> Option<&Entry> {
        let in_runs = || self.runs.back()?.entries.last();
        self.open.last().or_else(in_runs)
    }

    /// Removes all entries from `index` on.
    pub fn truncate(&mut self, index: u64) {
        self.close();
        while let Some(run) = self.runs.back().filter(|run| run.end() >= index) {
            let count = index.saturating_sub(run.begin) as usize;
            let kept = run.entries[..count].into();
            self.bytes -= run.bytes;
            self.runs.pop_back();
            self.push_run(kept);
        }
    }

    /// Removes the oldest runs while all together have more than `bytes_max` bytes, but none with entries after `last`.
    pub fn shrink(&mut self, bytes_max: usize, last: u64) {
        while self.bytes > bytes_max {
            let Some(run) = self.runs.front().filter(|run| run.end() <= last) else {
                return;
            };
            self.bytes -= run.bytes;
            self.runs.pop_front();
        }
    }

    /// Returns the entries from `first` on, or all of them if they begin later.
    pub fn from(&self, first: u64) -> impl Iterator<Item = &Entry> {
        let runs = self.runs.range(self.find(first)..);
        let entries = runs.flat_map(|run| run.entries.iter()).chain(&self.open);
        entries.skip_while(move |entry| entry.position.index < first)
    }

    /// Returns the entries from `first` to `last`: at least one, and as many as fit into `bytes_max`.
    pub fn get(&mut self, first: u64, last: u64, bytes_max: usize) -> Arc<[Entry]> {
        self.close();
        if let Some(run) = self.runs.get(self.find(first)) {
            if (run.begin, run.end()) == (first, last) && run.bytes <= bytes_max {
                return run.entries.clone();
            }
        }
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.bytes();
            entry.position.index <= last && (bytes <= bytes_max || entry.position.index == first)
        };
        self.from(first).take_while(fits).cloned().collect()
    }

    /// Returns the same entries as [`get`](Self::get) in one or more slices. Whole runs are shared, and only the rest
    /// is copied.
    pub fn share(&mut self, first: u64, last: u64, bytes_max: usize) -> Vec<Arc<[Entry]>> {
        self.close();
        let (mut next, mut bytes_left) = (first, bytes_max);
        let mut shared = Vec::new();
        for run in self.runs.range(self.find(first)..) {
            if run.begin != next || run.end() > last || run.bytes > bytes_left {
                break;
            }
            next = run.end() + 1;
            bytes_left -= run.bytes;
            shared.push(run.entries.clone());
        }
        let fits = |entry: &Entry| entry.bytes() <= bytes_left;
        let is_more = next <= last && self.from(next).next().is_some_and(fits);
        if shared.is_empty() || is_more {
            shared.push(self.get(next, last, bytes_left));
        }
        shared
    }

    /// Returns the place of the run with `index`, or the number of runs if there is none.
    fn find(&self, index: u64) -> usize {
        self.runs.partition_point(|run| run.end() < index)
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            let run = Run::of(self.open.drain(..).collect());
            self.runs.push_back(run);
        }
    }
}

impl Run {
    fn of(entries: Arc<[Entry]>) -> Self {
        Self {
            begin: entries[0].position.index,
            bytes: entries.iter().map(Entry::bytes).sum(),
            entries,
        }
    }

    fn end(&self) -> u64 {
        self.begin + self.entries.len() as u64 - 1
    }
}

#[cfg(test)]
#[path = "tests/runs.rs"]
mod tests;
