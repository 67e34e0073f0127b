//! Decides when the log of a group uses the journal of its host.
//!
//! Joining and leaving take several fsyncs, and a corrupt journal makes all of its logs corrupt. A
//! log is therefore only in the journal while it is busy.

use std::sync::Arc;

use littleraft_wal::Journal;

/// The number of appends within one checkpoint interval after which a log joins. An election and
/// the creation of a group take fewer.
const JOIN_APPENDS: u32 = 8;

pub(super) struct JournalPolicy {
    journal: Arc<Journal>,
    /// The number of appends since the last checkpoint.
    appends: u32,
}

impl JournalPolicy {
    pub(super) fn new(journal: Arc<Journal>) -> Self {
        Self { journal, appends: 0 }
    }

    /// Records an append, and returns the journal if the log should be in it from now on.
    pub(super) fn record_append(&mut self) -> Option<Arc<Journal>> {
        self.appends = self.appends.saturating_add(1);
        (self.appends == JOIN_APPENDS && !self.journal.is_closed()).then(|| self.journal.clone())
    }

    /// Records a checkpoint, and returns whether the log should leave the journal.
    pub(super) fn record_checkpoint(&mut self) -> bool {
        std::mem::take(&mut self.appends) == 0 || self.journal.is_closed()
    }
}
