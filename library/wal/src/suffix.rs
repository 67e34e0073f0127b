//! The end of a log whose earlier batches are corrupt.
//!
//! Each write has the complete hard state, and a write replaces all entries from its first index.
//! The write that contains an entry and all later writes therefore determine the vote and all later
//! entries, regardless of the earlier batches.

use littleraft_core::{Entry, HardState, Write};

#[derive(Clone, Default)]
pub(crate) struct Suffix {
    /// The index of the first entry to collect.
    pub(crate) first: u64,
    pub(crate) hard_state: HardState,
    /// All entries from `first`, or none if that entry is not known.
    pub(crate) entries: Vec<Entry>,
}

impl Suffix {
    pub(crate) fn apply(&mut self, write: &Write) {
        self.hard_state = write.hard_state;
        let base = write.base.as_ref();
        if base.is_some_and(|base| base.position.index > self.first) {
            self.entries.clear();
        }
        for entry in write.entries.iter() {
            let index = entry.position.index;
            self.entries.truncate(index.saturating_sub(self.first) as usize);
            if index == self.first + self.entries.len() as u64 {
                self.entries.push(entry.clone());
            }
        }
    }
}
