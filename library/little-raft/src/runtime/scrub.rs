//! Periodically scans the log and the snapshots, and reports corruption to the engine, which repairs
//! it while the replica keeps running. See [`Scrubber`].

use std::fs;
use std::time::Duration;

use super::Runtime;
use crate::heal::Healing;
use crate::platform::drop_from_page_cache;
use little_raft_engine::error::StopReason;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{EngineInput, Scrubber};

/// The number of bytes to read between two pauses, which limits a scan to 10 MB/s.
const STEP_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(100);
/// The limits of the backoff between two scans during a repair.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The thread that scans the stored data of one replica.
pub(super) struct Scrub {
    pub(super) healing: Healing,
    pub(super) scrubber: Scrubber,
}

impl Scrub {
    /// Scans the data once per interval, immediately after a read has encountered corruption, and
    /// repeatedly during a repair.
    pub(super) fn run<M: RawStateMachine>(
        mut self,
        runtime: &Runtime<M>,
    ) -> Result<(), StopReason> {
        let interval = self.healing.options.scrub_interval;
        while runtime.scrub.take(interval).is_some() {
            self.scan(runtime);
            let mut backoff = BACKOFF_MIN;
            while self.scrubber.is_repairing() && !runtime.scrub.wait_until_closed(backoff) {
                self.scan(runtime);
                backoff = (backoff * 2).min(interval).clamp(BACKOFF_MIN, BACKOFF_MAX);
            }
        }
        Ok(())
    }

    fn scan<M: RawStateMachine>(&mut self, runtime: &Runtime<M>) {
        let dir = &self.healing.log_dir;
        let dirs = [dir.clone(), dir.join("snapshots")];
        for file in dirs.iter().flat_map(fs::read_dir).flatten().flatten() {
            drop_from_page_cache(&file.path());
        }
        let mut read = 0;
        let mut pause = |bytes| {
            read += bytes;
            let steps = (read / STEP_BYTES) as u32;
            read %= STEP_BYTES;
            !runtime.scrub.wait_until_closed(PAUSE * steps)
        };
        if let Some(finding) = self.scrubber.scan(&mut pause) {
            runtime.inbox.push(EngineInput::Scrubbed(finding));
        }
    }
}
