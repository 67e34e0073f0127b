//! Continuous archiving for a running replica: log retention, the archiver and its metrics.

use std::io::stderr;
use std::sync::Arc;

use littleraft::Replica;
use littleraft::config::Config;
use littleraft::raw::RawStateMachine;
use littleraft_archive::{Archive, ArchiveError, Archiver, Settings, Status};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::metrics::ARCHIVE_GAUGES;

/// The number of Raft log bytes retained for a durable state machine, so that the archiver can
/// catch up after an election or an outage of the object store. Documented in
/// `apps/docs/archive.md`.
const LOG_BYTES: u64 = 128 << 20;

/// A handle to the archive that a replica writes to while it is the leader. The default handle has
/// archiving disabled. Cloning is cheap.
pub struct ArchiveHandle<M: RawStateMachine>(Option<Arc<Archiver<M>>>);

impl<M: RawStateMachine> ArchiveHandle<M> {
    /// Starts the archiver if there is an archive. `revision` returns the revision counter of the
    /// state machine, or 0 if it has none.
    ///
    /// # Errors
    /// Returns an error if the archiver cannot be started.
    pub fn start(
        archive: Option<(Archive, Settings)>,
        replica: &Replica<M>,
        revision: fn(&M) -> u64,
    ) -> Result<Self, ArchiveError> {
        let Some((archive, settings)) = archive else {
            return Ok(Self::default());
        };
        let archiver = archive.write_with_revisions(replica, settings, revision)?;
        Ok(Self(Some(Arc::new(archiver))))
    }

    /// Returns the archiver's status, or `None` if archiving is disabled.
    pub fn status(&self) -> Option<Status> {
        self.0.as_ref().map(|archiver| archiver.status())
    }

    /// Returns the names and values of the archiver's metrics, or nothing if archiving is disabled.
    pub fn metric_values(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let status = self.status();
        ARCHIVE_GAUGES
            .iter()
            .filter_map(move |gauge| Some((gauge.name, (gauge.value)(status.as_ref()?))))
    }

    /// Archives the remaining writes and stops the archiver.
    pub fn stop(&self) {
        if let Some(archiver) = &self.0 {
            archiver.stop();
        }
    }
}

impl<M: RawStateMachine> Default for ArchiveHandle<M> {
    fn default() -> Self {
        Self(None)
    }
}

impl<M: RawStateMachine> Clone for ArchiveHandle<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Raises the log retention of a replica with a durable state machine.
pub fn raise_log_retention(config: &mut Config) {
    config.retained_entries = None;
    config.retained_bytes = Some(LOG_BYTES);
}

/// Logs the archiver's messages and the library's warnings, such as a rejected peer, to standard
/// error.
pub fn init_logging() {
    let layer = tracing_subscriber::fmt::layer().with_writer(stderr);
    let layer = layer.with_ansi(false).without_time().with_target(false);
    let targets = Targets::new()
        .with_target("littleraft", Level::WARN)
        .with_target("littleraft_archive", Level::INFO);
    // This fails only if another replica in this process has already installed the subscriber.
    let _ = tracing_subscriber::registry()
        .with(layer)
        .with(targets)
        .try_init();
}
