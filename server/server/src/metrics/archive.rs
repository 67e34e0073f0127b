//! The metrics of the archive. Every member reports its lag and its clock offset.

use std::time::SystemTime;

use little_raft_archive::Status;
use prometheus::IntGauge;

use super::{Registrar, signed};

pub(super) struct ArchiveMetrics {
    is_writer: IntGauge,
    behind_since: IntGauge,
    last_snapshot: IntGauge,
    clock_offset: IntGauge,
}

impl ArchiveMetrics {
    pub(super) fn new(to: &Registrar) -> Self {
        Self {
            is_writer: to.gauge(
                "little_raft_archive_is_writer",
                "1 if this member writes the archive.",
            ),
            behind_since: to.gauge(
                "little_raft_archive_behind_since_timestamp_seconds",
                "Since when nothing was archived; 0 while the archive is up to date.",
            ),
            last_snapshot: to.gauge(
                "little_raft_archive_last_snapshot_timestamp_seconds",
                "When the newest snapshot was archived.",
            ),
            clock_offset: to.gauge(
                "little_raft_archive_clock_offset_seconds",
                "Absolute difference between this member's wall clock and cluster time.",
            ),
        }
    }

    pub(super) fn set(&self, status: &Status) {
        let seconds = |time: Option<SystemTime>| {
            let since = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
            signed(since.unwrap_or_default().as_secs())
        };
        self.is_writer.set(status.is_writer.into());
        self.behind_since.set(seconds(status.behind_since));
        self.last_snapshot.set(seconds(status.last_snapshot));
        self.clock_offset.set(signed(status.clock_offset.as_secs()));
    }
}
