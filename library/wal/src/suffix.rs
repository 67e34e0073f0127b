//! The end of a log whose earlier records are corrupt.
//!
//! Each record has the complete hard state, and a write replaces all entries from its first index.
//! The records from a write of one entry onward therefore determine the vote and all later entries,
//! whatever the earlier records contained.

use littleraft_core::{Entry, HardState};

use crate::body::Record;

#[derive(Clone, Default)]
pub(crate) struct Suffix {
    /// The index of the first entry to collect.
    pub(crate) first: u64,
    pub(crate) hard_state: HardState,
    /// All entries from `first`, or none if that entry is not known.
    pub(crate) entries: Vec<Entry>,
}

impl Suffix {
    pub(crate) fn apply(&mut self, record: Record) {
        // An opening record only repeats the effect of earlier writes.
        let Record::Write {
            hard_state,
            base,
            entries,
            ..
        } = record
        else {
            return;
        };
        self.hard_state = hard_state;
        if base.is_some_and(|base| base.position.index > self.first) {
            self.entries.clear();
        }
        for entry in entries {
            let index = entry.position.index;
            self.entries
                .truncate(index.saturating_sub(self.first) as usize);
            if index == self.first + self.entries.len() as u64 {
                self.entries.push(entry);
            }
        }
    }
}
