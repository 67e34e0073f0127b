//! Archives the remaining writes when a current or former leader stops.
//!
//! There may be no quorum, so draining only continues a timeline whose last entry is in this
//! replica's log, and never creates a new timeline. If several members drain concurrently,
//! conditional writes ensure that each segment is created by only one member.

use std::thread;
use std::time::Duration;

use littleraft::raw::RawStateMachine;

use super::job::Job;
use super::writer::Writer;
use crate::error::Result;

/// The maximum delay between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

impl<M: RawStateMachine> Job<M> {
    /// Retries until the applied entries are archived or the task is canceled.
    pub(super) fn drain(&self) {
        let applied = self.replica.status().applied;
        while !self.progress.covers_index(applied)
            && !self.bucket.cancel.is_cancelled()
            && self.replica.status().stopped.is_none()
        {
            match self.try_drain(applied) {
                Ok(()) => return,
                Err(error) => self.progress.record_error(&error),
            }
            thread::park_timeout(self.interval().min(RETRY_INTERVAL));
        }
    }

    fn try_drain(&self, applied: u64) -> Result<()> {
        // If no timeline can be continued, either another member has already archived later
        // entries, or the archive needs a new snapshot.
        let Some((timeline, end)) = self.find_continuable()? else {
            return Ok(());
        };
        let is_behind = end.last.position.index < applied;
        let mut writer = Writer::resume(self, timeline, end, &mut None)?;
        if is_behind { writer.drain() } else { Ok(()) }
    }
}
