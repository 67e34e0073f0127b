//! The archive of a running replica: the log that is kept for it, its writer, and its numbers.

use std::io::stderr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use little_raft::raw::RawStateMachine;
use little_raft::{Builder, Replica};
use little_raft_archive::{Archive, ArchiveError, Archiver, Settings, Status};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::metrics::Number;

/// The log that a durable machine keeps, so that the archive can catch up after a new election or a failure of its store.
const LOG_BYTES: u64 = 128 << 20;
/// The longest time that a reader of the archive waits for the newest writes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The archive that a replica writes while it leads. The default is none. Cheap to clone.
pub struct Archiving<M: RawStateMachine>(Option<(Archive, Arc<Archiver<M>>)>);

impl<M: RawStateMachine> Archiving<M> {
    pub(crate) fn start(
        archive: Option<(Archive, Settings)>,
        replica: &Replica<M>,
    ) -> Result<Self, ArchiveError> {
        let Some((archive, settings)) = archive else {
            return Ok(Self::default());
        };
        let archiver = archive.write(replica, settings)?;
        let own = archive.of_cluster(replica.status().cluster_id);
        Ok(Self(Some((own, Arc::new(archiver)))))
    }

    /// Returns how the archive is doing, if there is one.
    pub fn status(&self) -> Option<Status> {
        self.0.as_ref().map(|(_, archiver)| archiver.status())
    }

    /// Returns the status as numbers. Without an archive, there are none.
    pub fn numbers(&self) -> Vec<Number> {
        self.status().iter().flat_map(numbers).collect()
    }

    /// Returns the past of this group, if it has an archive. A leader first waits for some seconds until the newest writes are in it.
    pub fn flushed(&self) -> Option<Archive> {
        let (archive, archiver) = self.0.as_ref()?;
        // If that fails, the earlier moments are still there.
        archiver.flush(FLUSH_TIMEOUT);
        Some(archive.clone())
    }

    /// Archives the last writes, and ends.
    pub(crate) fn stop(&self) {
        if let Some((_, archiver)) = &self.0 {
            archiver.stop();
        }
    }
}

impl<M: RawStateMachine> Default for Archiving<M> {
    fn default() -> Self {
        Self(None)
    }
}

impl<M: RawStateMachine> Clone for Archiving<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Lets the replica of a durable machine keep a longer log.
pub(crate) fn keep_log<M: RawStateMachine>(replica: Builder<M>) -> Builder<M> {
    replica.options(|options| options.retained_bytes = Some(LOG_BYTES))
}

/// Logs the archiver's messages and the library's errors, such as a failed repair, to standard error.
pub fn show_warnings() {
    let lines = tracing_subscriber::fmt::layer().with_writer(stderr);
    let lines = lines.without_time().with_target(false);
    let targets = Targets::new()
        .with_target("little_raft", Level::ERROR)
        .with_target("little_raft_archive", Level::INFO);
    // This fails only if an earlier replica of this process has done it.
    let _ = tracing_subscriber::registry()
        .with(lines)
        .with(targets)
        .try_init();
}

fn numbers(status: &Status) -> [Number; 4] {
    let seconds = |time: Option<SystemTime>| {
        let since = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        since.unwrap_or_default().as_secs()
    };
    [
        (
            "archive_is_writer",
            "Whether this replica writes the archive",
            status.is_writer.into(),
        ),
        (
            "archive_behind_since_timestamp_seconds",
            "Since when nothing was archived; 0 while the archive is up to date",
            seconds(status.behind_since),
        ),
        (
            "archive_last_snapshot_timestamp_seconds",
            "When the newest snapshot was archived",
            seconds(status.last_snapshot),
        ),
        (
            "archive_clock_offset_seconds",
            "Absolute difference between this replica's wall clock and cluster time",
            status.clock_offset.as_secs(),
        ),
    ]
}
