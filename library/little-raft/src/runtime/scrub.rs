//! Periodically scans the log and the snapshots, and reports corruption to the engine, which repairs
//! it while the replica keeps running. See [`Scrubber`].

use std::fs;
use std::time::Duration;

use super::Runtime;
use crate::backoff::Backoff;
use crate::platform::drop_from_page_cache;
use crate::repair::Healing;

use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{EngineInput, Scrubber};

/// The number of bytes to read between two pauses, which limits a scan to 10 MB/s.
const STEP_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(100);
/// The limits of the backoff between two scans during a repair.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Scans the stored data, and repeats the scan until any corruption is repaired.
pub(super) fn run<M: RawStateMachine>(
    runtime: &Runtime<M>,
    scrubber: &mut Scrubber,
    healing: &Healing,
) {
    let max = healing
        .options
        .scrub_interval
        .clamp(BACKOFF_MIN, BACKOFF_MAX);
    let mut backoff = Backoff::new(BACKOFF_MIN, max);
    scan(runtime, scrubber, healing);
    while scrubber.is_repairing() && !runtime.cancellation.wait(backoff.advance()) {
        scan(runtime, scrubber, healing);
    }
}

fn scan<M: RawStateMachine>(runtime: &Runtime<M>, scrubber: &mut Scrubber, healing: &Healing) {
    let dir = &healing.log_dir;
    let dirs = [dir.clone(), dir.join("snapshots")];
    for file in dirs.iter().flat_map(fs::read_dir).flatten().flatten() {
        drop_from_page_cache(&file.path());
    }
    let mut read = 0;
    let mut pause = |bytes| {
        read += bytes;
        let steps = (read / STEP_BYTES) as u32;
        read %= STEP_BYTES;
        !runtime.cancellation.wait(PAUSE * steps)
    };
    if let Some(finding) = scrubber.scan(&mut pause) {
        runtime.inbox.push(EngineInput::Scrubbed(finding));
    }
}
