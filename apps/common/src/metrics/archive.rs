//! Archive metrics. Every member reports its archive lag and clock offset.

use std::time::SystemTime;

use littleraft_archive::Status;

/// The definition of a gauge that is derived from the archiver's status.
pub struct ArchiveGauge {
    /// The name of the metric.
    pub name: &'static str,
    /// Its description.
    pub help: &'static str,
    /// Returns its value.
    pub value: fn(&Status) -> u64,
}

/// All archive metrics.
pub const ARCHIVE_GAUGES: &[ArchiveGauge] = &[
    ArchiveGauge {
        name: "little_raft_archive_is_writer",
        help: "1 if this member writes the archive, otherwise 0.",
        value: |status| status.is_writer.into(),
    },
    ArchiveGauge {
        name: "little_raft_archive_is_corrupt",
        help: "1 if this member has found a missing or corrupt archive object, otherwise 0.",
        value: |status| status.corruption.is_some().into(),
    },
    ArchiveGauge {
        name: "little_raft_archive_is_maintenance_failing",
        help: "1 if this member repeatedly fails to archive snapshots or delete objects, \
            otherwise 0.",
        value: |status| status.maintenance_error.is_some().into(),
    },
    ArchiveGauge {
        name: "little_raft_archive_lagging_since_timestamp_seconds",
        help: "Unix time since which the archive has been lagging; 0 if it is up to date.",
        value: |status| unix_seconds(status.behind_since),
    },
    ArchiveGauge {
        name: "little_raft_archive_last_snapshot_timestamp_seconds",
        help: "Unix time at which the latest snapshot was archived.",
        value: |status| unix_seconds(status.last_snapshot),
    },
    ArchiveGauge {
        name: "little_raft_archive_clock_offset_seconds",
        help: "Absolute difference between this member's wall clock and cluster time.",
        value: |status| status.clock_offset.as_secs(),
    },
];

fn unix_seconds(time: Option<SystemTime>) -> u64 {
    let since = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    since.unwrap_or_default().as_secs()
}
