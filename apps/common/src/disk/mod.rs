//! Keeps a replica running when its disk is full.
//!
//! A replica rejects new data while its own disk is full, or while no majority of the replicas has
//! free space. Reads, deletions and restarts still work, because the replica shrinks a reserve file
//! to make room for these operations.

mod cluster;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use std::{io, thread};

use littleraft::Replica;
use littleraft::error::{ProposeError, Unavailable};
use littleraft::raw::RawStateMachine;
use littleraft::request::ProposeOptions;
use parking_lot::Mutex;
use thiserror::Error;

use self::cluster::Reports;
use crate::reserve::Reserve;
use crate::{LogThrottle, StatusChanges};

/// The interval between disk checks.
const INTERVAL: Duration = Duration::from_millis(100);
/// The maximum time that a proposal waits for the reserve file to free disk space for the log.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
static RESERVE_ERRORS: LogThrottle = LogThrottle::every(Duration::from_secs(24 * 60 * 60));

/// The error for new data that was rejected for lack of disk space. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("disk is full: new data is rejected until space is available")]
pub struct DiskFull;

/// Tracks whether the cluster has space for new data. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct DiskSpace(Arc<State>);

#[derive(Debug, Default)]
struct State {
    is_disk_full: AtomicBool,
    /// Whether an I/O error has paused applying.
    is_paused: AtomicBool,
    /// Whether the leader has reported that no majority of the replicas has free space.
    is_cluster_full: AtomicBool,
    /// Whether a request has tried to add data since the last leader query, even if it was
    /// rejected.
    has_write_attempt: AtomicBool,
    /// Whether the replica has started and owns the data directory. The reserve file does not grow
    /// until the replica has started.
    has_started: AtomicBool,
    reports: Mutex<Reports>,
}

impl DiskSpace {
    /// Monitors the disk of `data_dir` until the last clone of the returned value is dropped. Call
    /// this before opening any files, because startup may need space from the reserve file.
    ///
    /// # Errors
    /// Returns an error if the monitoring thread cannot be started.
    pub fn monitor(data_dir: &Path) -> io::Result<Self> {
        let space = Self::default();
        let reserve = Reserve::new(data_dir);
        space.0.update(&reserve);
        let state = Arc::downgrade(&space.0);
        thread::Builder::new().name("disk".into()).spawn(move || {
            while let Some(state) = state.upgrade() {
                state.update(&reserve);
                drop(state);
                thread::sleep(INTERVAL);
            }
        })?;
        Ok(space)
    }

    /// Connects the monitor to the started replica, whose state machine must forward leader queries
    /// to [`handle_query`](Self::handle_query).
    pub fn attach<M: RawStateMachine>(&self, replica: &Replica<M>) {
        self.0.has_started.store(true, Relaxed);
        tokio::spawn(self.clone().report_pauses(StatusChanges::new(replica)));
        tokio::spawn(self.clone().coordinate(replica.clone()));
    }

    /// Returns whether new data is being rejected.
    pub fn is_full(&self) -> bool {
        self.is_replica_full() || self.0.is_cluster_full.load(Relaxed)
    }

    /// Checks whether a request that adds data may proceed.
    ///
    /// # Errors
    /// Returns an error if this replica's disk is full, or no majority of the replicas has free
    /// space.
    pub fn admit(&self) -> Result<(), DiskFull> {
        self.0.has_write_attempt.store(true, Relaxed);
        if self.is_full() {
            Err(DiskFull)
        } else {
            Ok(())
        }
    }

    fn is_replica_full(&self) -> bool {
        self.0.is_disk_full.load(Relaxed) || self.0.is_paused.load(Relaxed)
    }

    async fn report_pauses<M: RawStateMachine>(self, mut changes: StatusChanges<M>) {
        while let Some(status) = changes.next().await {
            let was_paused = self.0.is_paused.swap(status.apply_error.is_some(), Relaxed);
            match status.apply_error {
                Some(error) if !was_paused => crate::log!("{error}"),
                None if was_paused => crate::log!("applying has resumed"),
                _ => {}
            }
        }
    }
}

impl State {
    fn update(&self, reserve: &Reserve) {
        match self.try_update(reserve) {
            // The data directory does not exist before the first start.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                RESERVE_ERRORS.emit(format_args!("cannot reserve disk space: {error}"));
            }
            _ => {}
        }
    }

    fn try_update(&self, reserve: &Reserve) -> io::Result<()> {
        let usage = reserve.usage()?;
        let was_full = self.is_disk_full.load(Relaxed);
        let is_full = usage.is_full(was_full);
        self.is_disk_full.store(is_full, Relaxed);
        match (was_full, is_full) {
            (false, true) => crate::log!("{DiskFull}"),
            (true, false) => crate::log!("disk space is available again"),
            _ => {}
        }
        let target = if self.is_paused.load(Relaxed) {
            // The state machine is paused because an operation ran out of disk space. Release as
            // much space as possible, because the amount that the operation needs is unknown.
            usage.minimum()
        } else if self.has_started.load(Relaxed) {
            usage.target()
        } else {
            usage.startup_target()
        };
        if target != usage.reserved {
            reserve.resize(target)?;
        }
        Ok(())
    }
}

/// Proposes a command. If the leader has no disk space for its log, the proposal is retried for a
/// short time while the reserve file frees space.
///
/// # Errors
/// See [`Replica::propose_with`].
pub async fn propose<M: RawStateMachine<Command: Clone>>(
    replica: &Replica<M>,
    command: M::Command,
    options: ProposeOptions,
) -> Result<M::Response, ProposeError> {
    let start = Instant::now();
    loop {
        match replica.propose_with(command.clone(), options).await {
            Err(ProposeError::Unavailable(Unavailable::DiskFull))
                if start.elapsed() < RELEASE_TIMEOUT =>
            {
                tokio::time::sleep(INTERVAL).await;
            }
            result => return Ok(result?.response),
        }
    }
}
