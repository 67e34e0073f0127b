//! Archive metrics. Every member reports its archive lag and clock offset.

use std::time::SystemTime;

use little_raft_archive::Status;
use prometheus::IntGauge;

use super::{Registrar, signed};

pub(super) struct ArchiveMetrics {
    is_writer: IntGauge,
    is_corrupt: IntGauge,
    behind_since: IntGauge,
    last_snapshot: IntGauge,
    clock_offset: IntGauge,
}

impl ArchiveMetrics {
    pub(super) fn new(to: &Registrar) -> Self {
        Self {
            is_writer: to.gauge(
                "little_raft_archive_is_writer",
                "1 if this member writes the archive, otherwise 0.",
            ),
            is_corrupt: to.gauge(
                "little_raft_archive_is_corrupt",
                "1 if this member has found a missing or corrupt archive object, otherwise 0.",
            ),
            behind_since: to.gauge(
                "little_raft_archive_lagging_since_timestamp_seconds",
                "Unix time since which the archive has been lagging; 0 if it is up to date.",
            ),
            last_snapshot: to.gauge(
                "little_raft_archive_last_snapshot_timestamp_seconds",
                "Unix time at which the latest snapshot was archived.",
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
        self.is_corrupt.set(status.corruption.is_some().into());
        self.behind_since.set(seconds(status.behind_since));
        self.last_snapshot.set(seconds(status.last_snapshot));
        self.clock_offset.set(signed(status.clock_offset.as_secs()));
    }
}
