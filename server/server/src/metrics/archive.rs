//! The metrics of the archive. Every member reports its lag, and only the leader reports the rest.

use std::time::SystemTime;

use little_raft_archive::Status;
use prometheus::IntGauge;

use super::{Registrar, signed};

pub(super) struct ArchiveMetrics {
    is_writer: IntGauge,
    behind_since: IntGauge,
    last_snapshot: IntGauge,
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
        }
    }

    pub(super) fn set(&self, status: &Status) {
        let seconds = |time: Option<SystemTime>| {
            let since = time.and_then(|it| it.duration_since(SystemTime::UNIX_EPOCH).ok());
            signed(since.unwrap_or_default().as_secs())
        };
        self.is_writer.set(status.is_writer.into());
        self.behind_since.set(seconds(status.behind_since));
        self.last_snapshot.set(seconds(status.last_snapshot));
    }
}
