//! A model of the log that must be on a replica's disk. It is built by observing all writes,
//! so the checks never read the disk.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use littleraft::raw::LogId;
use littleraft_core::{HardState, Identity, Membership, Restored, SnapshotMeta, Write};
use parking_lot::{Mutex, MutexGuard};

use super::restart::ExpectedContent;

/// The part of a log that the checks need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogImage {
    pub(super) hard_state: HardState,
    pub(super) base: SnapshotMeta,
    /// The terms of the entries after the snapshot.
    terms: VecDeque<u64>,
    /// The memberships among the entries, by index.
    pub(super) changes: BTreeMap<u64, Membership>,
}

impl LogImage {
    /// Returns whether the replica has recorded that it lost entries.
    pub(crate) fn has_lost(&self) -> bool {
        self.hard_state.lost_up_to.is_some()
    }

    pub(super) fn from_restored(restored: &Restored) -> Self {
        let Restored { base, terms, last, .. } = restored;
        let mut runs = terms.iter().peekable();
        let mut term = base.position.term;
        let term_at = |index| {
            if let Some(run) = runs.next_if(|run| run.index == index) {
                term = run.term;
            }
            term
        };
        let changes = restored
            .memberships
            .iter()
            .filter_map(|entry| Some((entry.position.index, entry.membership()?)));
        Self {
            hard_state: restored.hard_state,
            base: base.clone(),
            terms: (base.position.index + 1..=*last).map(term_at).collect(),
            changes: changes.collect(),
        }
    }

    pub(super) fn apply(&mut self, write: &Write) {
        self.hard_state = write.hard_state;
        if let Some(base) = &write.base {
            self.reset_to(base);
        }
        if let Some(first) = write.entries.first() {
            self.truncate(first.position.index);
        }
        for entry in write.entries.iter() {
            self.terms.push_back(entry.position.term);
            if let Some(membership) = entry.membership() {
                self.changes.insert(entry.position.index, membership);
            }
        }
    }

    pub(super) fn reset_to(&mut self, base: &SnapshotMeta) {
        let LogId { index, term } = base.position;
        if self.term_at(index) == Some(term) {
            self.terms.drain(..(index - self.base.position.index) as usize);
            self.changes = self.changes.split_off(&(index + 1));
        } else {
            self.terms.clear();
            self.changes.clear();
        }
        self.base = base.clone();
    }

    fn truncate(&mut self, index: u64) {
        let expected = index.saturating_sub(self.base.position.index + 1);
        self.terms.truncate(expected as usize);
        self.changes.split_off(&index);
    }

    /// Returns the position of the last entry.
    pub(crate) fn last(&self) -> LogId {
        let index = self.base.position.index + self.terms.len() as u64;
        let term = self.terms.back().unwrap_or(&self.base.position.term);
        LogId::new(index, *term)
    }

    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.base.position.index)? {
            0 => Some(self.base.position.term),
            above => self.terms.get(above as usize - 1).copied(),
        }
    }

    /// Returns whether this entry is in the log or covered by the snapshot.
    pub(super) fn holds(&self, position: LogId) -> bool {
        position.index <= self.base.position.index
            || self.term_at(position.index) == Some(position.term)
    }

    /// Returns whether every entry of `older` is in this log or covered by its snapshot.
    pub(crate) fn continues(&self, older: &Self) -> bool {
        let first = self.base.position.index.max(older.base.position.index);
        let last = older.last();
        if first <= last.index {
            (first..=last.index).all(|index| self.term_at(index) == older.term_at(index))
        } else {
            self.covers(last)
        }
    }

    /// Returns whether the terms recorded in the snapshot metadata are consistent with this entry.
    fn covers(&self, position: LogId) -> bool {
        let terms = &self.base.terms;
        let first_of_term = terms.iter().rfind(|first| first.index <= position.index);
        first_of_term.is_none_or(|first| first.term == position.term)
    }

    /// Returns the membership in effect, which is the newest in the log.
    pub(crate) fn membership(&self) -> &Membership {
        let newest = self.changes.last_key_value();
        newest.map_or(&self.base.membership, |(_, membership)| membership)
    }

    /// Returns the membership in effect just before `index`.
    pub(super) fn membership_before(&self, index: u64) -> &Membership {
        let before = self.changes.range(..index).next_back();
        before.map_or(&self.base.membership, |(_, membership)| membership)
    }

    /// Returns the position of the membership in effect just before `index`.
    pub(super) fn change_before(&self, index: u64) -> LogId {
        let before = self.changes.range(..index).next_back();
        let before = before.and_then(|(at, _)| Some(LogId::new(*at, self.term_at(*at)?)));
        before.unwrap_or(self.base.position)
    }
}

impl fmt::Display for LogImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { hard_state, base, .. } = self;
        let from = base.position;
        let last = self.last();
        write!(f, "{hard_state:?} and the entries after {from} up to {last}, with terms ")?;
        write!(f, "{:?}, with {:?}", self.terms, self.membership())
    }
}

/// The log that survives a crash of the replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct Durable {
    log: Arc<Mutex<LogImage>>,
    expected: Arc<Mutex<ExpectedContent>>,
    /// The identity that the replica has begun to store in order to enter a cluster.
    entered: Arc<Mutex<Option<Identity>>>,
}

impl Durable {
    /// Returns the durable log.
    pub(crate) fn log(&self) -> MutexGuard<'_, LogImage> {
        self.log.lock()
    }

    fn expected(&self) -> MutexGuard<'_, ExpectedContent> {
        self.expected.lock()
    }

    /// Compares the log that the replica has opened with the expected one, and adopts it.
    pub(crate) fn record_open(&self, restored: &Restored) {
        let mut log = self.log();
        self.expected().compare(&log, restored);
        *log = LogImage::from_restored(restored);
    }

    /// Records the start of an append, any part of which may survive a crash.
    pub(crate) fn begin_append(&self, writes: &[&Write]) {
        self.expected().begin_append(writes);
    }

    /// Records a successful append, which must be durable.
    pub(crate) fn finish_append(&self, writes: &[&Write]) {
        self.expected().finish_append();
        let mut log = self.log();
        writes.iter().for_each(|write| log.apply(write));
    }

    /// Returns the identity with which the replica has tried to enter a cluster, if it has.
    pub(crate) fn entered(&self) -> MutexGuard<'_, Option<Identity>> {
        self.entered.lock()
    }

    /// Sets whether the next startup may drop corrupt entries.
    pub(crate) fn allow_compaction(&self, is_allowed: bool) {
        self.expected().may_compact = is_allowed;
    }

    /// Clears the expected content, because the disk was replaced or modified by the operator.
    pub(crate) fn forget(&self) {
        *self.expected() = ExpectedContent::default();
    }

    /// Compares the data that the replica found at startup with the data that it had stored, and
    /// returns the first difference, if any.
    pub(crate) fn take_difference(&self) -> Option<String> {
        let log = self.log();
        self.expected().take_difference(&log)
    }
}
