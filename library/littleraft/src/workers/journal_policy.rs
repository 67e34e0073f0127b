//! Decides when the log of a group uses the journal of its host.
//!
//! Joining and leaving take several fsyncs, and a corrupt journal makes all of its logs corrupt. A
//! log is therefore only in the journal while it is busy.

use std::mem;
use std::sync::Arc;

use littleraft_wal::Journal;

/// The number of appends after which a log joins, unless it is idle for a checkpoint interval. An
/// election and the creation of a group take fewer.
const JOIN_APPENDS: u32 = 8;

pub(super) struct JournalPolicy {
    journal: Arc<Journal>,
    /// The number of appends since the log was last idle.
    appends: u32,
    has_appended_since_checkpoint: bool,
}

impl JournalPolicy {
    pub(super) fn new(journal: Arc<Journal>) -> Self {
        Self { journal, appends: 0, has_appended_since_checkpoint: false }
    }

    /// Records an append, and returns the journal if the log should be in it from now on.
    pub(super) fn record_append(&mut self) -> Option<Arc<Journal>> {
        self.appends = self.appends.saturating_add(1);
        self.has_appended_since_checkpoint = true;
        (self.appends == JOIN_APPENDS && !self.journal.is_closed()).then(|| self.journal.clone())
    }

    /// Records a checkpoint, and returns whether the log should leave the journal.
    pub(super) fn record_checkpoint(&mut self) -> bool {
        if !mem::take(&mut self.has_appended_since_checkpoint) {
            self.restart();
        }
        self.appends == 0 || self.journal.is_closed()
    }

    /// Makes the log count as idle.
    pub(super) fn restart(&mut self) {
        self.appends = 0;
    }
}
