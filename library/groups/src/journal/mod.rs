//! Runs the journal of a host, with which one fsync covers the appends of all busy groups.
//!
//! The journal exists from the start of the host to its stop, and outlives a crash.
//! `littleraft-wal` has its rules, and `replay.rs` makes the data directories independent of it.

mod log;
mod replay;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use littleraft::internal::{Host, LogSource, TaskKind, Work, yield_now};
use littleraft_wal::{Error as WalError, Journal, MarkedLog};
use parking_lot::Mutex;

use self::log::{GroupReserve, GroupSource};
use self::replay::replay;
use crate::directory::Directory;
use crate::error::Error;
use crate::platform::RequestBlocking;

/// The maximum growth of the journal before all logs write their batches, so that it can drop them.
pub(crate) const TRIM_BYTES: usize = 64 << 20;
/// The interval at which the journal records its end, and checks whether a trim is due.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(250);
/// The delay before a failed trim is repeated.
const TRIM_BACKOFF: Duration = Duration::from_secs(5);

/// Lists the data directories that may use the journal.
pub type Logs = fn(&Directory) -> Result<Vec<PathBuf>, Error>;

/// The journal of a host, from its start to its stop.
pub struct HostJournal {
    host: Arc<dyn Host>,
    directory: Directory,
    logs: Logs,
    /// Without a journal, each group syncs its own log.
    running: Option<Arc<Journal>>,
    replaying: Mutex<()>,
}

littleraft_core::impl_debug!(HostJournal { running });

impl HostJournal {
    /// Continues the journal of the previous process, or else replays it and starts a new one. A
    /// failure affects only the groups that need the old journal, which is then kept.
    pub fn start(host: Arc<dyn Host>, directory: Directory, logs: Logs, trim_bytes: usize) -> Self {
        let (disk, dir) = (directory.disk(), directory.journal_dir());
        let resume = |logs| Journal::resume(disk.clone(), &dir, logs, host.random(), trim_bytes);
        let replace = || {
            replay(&directory, logs, &*host)?;
            Journal::create(disk.clone(), &dir, host.random(), trim_bytes)
                .map_err(|error| Error::log("create", &dir, error))
        };
        let resumed = logs(&directory)
            .and_then(|logs| resume(logs).map_err(|error| Error::log("resume", &dir, error)))
            .inspect_err(|error| tracing::warn!("{error}; replaying it instead"));
        let journal = resumed.ok().flatten().map_or_else(replace, Ok);
        let running = journal
            .and_then(|journal| run(&host, journal))
            .inspect_err(|error| tracing::warn!("{error}; each group syncs its own log"));
        Self { host, directory, logs, running: running.ok(), replaying: Mutex::new(()) }
    }

    /// Returns the source of a log that is never deleted.
    pub fn log_source(&self, request_blocking: RequestBlocking) -> Box<dyn LogSource> {
        self.group_source(request_blocking, None)
    }

    /// Returns the source of a group's log.
    pub(crate) fn group_source(
        &self,
        request_blocking: RequestBlocking,
        reserve: Option<GroupReserve>,
    ) -> Box<dyn LogSource> {
        Box::new(GroupSource { journal: self.running.clone(), request_blocking, reserve })
    }

    /// Lets the log of a stopped group open although no journal is running, or makes it corrupt if
    /// its journal is lost.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn prepare(&self, dir: &Path) -> Result<(), Error> {
        if self.running.is_some() { Ok(()) } else { self.release(dir) }
    }

    /// Makes the directory of a stopped group independent of any journal.
    pub(crate) fn release(&self, dir: &Path) -> Result<(), Error> {
        let open = || MarkedLog::open(&**self.directory.disk(), dir);
        // If the directory is unreadable, the replica reports that when it starts.
        if !matches!(open(), Ok(Some(_))) {
            return Ok(());
        }
        let released = match &self.running {
            Some(journal) => journal.release(dir),
            None => {
                let _replaying = self.replaying.lock();
                replay(&self.directory, self.logs, &*self.host)?;
                open().and_then(|log| log.map_or(Ok(()), MarkedLog::mark_lost))
            }
        };
        released.map_err(|error| Error::log("complete", dir, error))
    }

    /// Records that the directory of a group has been removed, so that its unwritten batches cannot
    /// prevent a trim.
    pub(crate) fn discard(&self, dir: &Path) {
        if let Some(journal) = &self.running {
            journal.discard(dir);
        }
    }

    /// Leaves only ordinary data directories, even if a group has failed. No group may be running.
    pub fn stop(&self) {
        if let Some(journal) = &self.running {
            journal.close();
        }
        if let Err(error) = replay(&self.directory, self.logs, &*self.host) {
            tracing::warn!("{error}; the next start replays the journal");
        }
    }
}

fn run(host: &Arc<dyn Host>, journal: Arc<Journal>) -> Result<Arc<Journal>, Error> {
    let tasks = [
        (TaskKind::SharedSync, write(journal.clone(), host.clone()).boxed()),
        (TaskKind::Maintenance, maintain(journal.clone(), host.clone()).boxed()),
        (TaskKind::Maintenance, trim(journal.clone(), host.clone()).boxed()),
    ];
    let started = tasks.into_iter().try_for_each(|(kind, task)| host.spawn_worker(kind, task));
    started.inspect_err(|_| journal.close()).map_err(|_| Error::Stopped)?;
    Ok(journal)
}

/// Appends the copies that have arrived during the previous append, until the journal is closed.
async fn write(journal: Arc<Journal>, host: Arc<dyn Host>) {
    while journal.ready().await {
        host.take_time_for(Work::Sync).await;
        let appended = journal.append();
        // The wakeups of the logs take effect at the end of this poll.
        yield_now().await;
        close_on_failure(&journal, appended);
    }
}

async fn maintain(journal: Arc<Journal>, host: Arc<dyn Host>) {
    while journal.in_use().await {
        close_on_failure(&journal, journal.maintain());
        host.sleep_until(host.monotonic() + MAINTENANCE_INTERVAL).await;
    }
}

/// A trim takes fsyncs for each log, so it has its own task, and does not delay a checkpoint.
async fn trim(journal: Arc<Journal>, host: Arc<dyn Host>) {
    while journal.in_use().await {
        let trimmed = if journal.is_trim_due() { journal.trim() } else { Ok(()) };
        let delay = match trimmed {
            Ok(()) => MAINTENANCE_INTERVAL,
            Err(error) => {
                tracing::warn!(%error, "the journal keeps its copies");
                TRIM_BACKOFF
            }
        };
        host.sleep_until(host.monotonic() + delay).await;
    }
}

/// A failed write or fsync is never retried, because the page cache cannot be trusted.
fn close_on_failure(journal: &Journal, result: Result<(), WalError>) {
    if let Err(error) = result
        && !journal.is_closed()
    {
        tracing::error!(%error, "the journal has failed; each group syncs its own log");
        journal.close();
    }
}
