//! Skip markers, which track poison entries (entries that the state machine has failed to apply).
//!
//! A marker is an empty file in the `skips` subdirectory of the data directory, such as
//! `17@3-09c1f4e2.failed`. A marker changes state through an atomic rename, so no lock is needed.
//! If an operator agrees to skip an entry just as the replica decides to retry it, only one of the
//! two operations succeeds.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use little_raft_engine::ApplyTrace;
use little_raft_engine::error::{EntryId, StopReason};
use little_raft_wal::{Disk, RealDisk};

/// The file in the data directory that makes a replica record each entry before applying it. It is
/// a file instead of an option, so that an operator can use it without changing the application.
pub const TRACE_FILE: &str = "trace-apply";

/// The state of an entry at which the state machine has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipMarker {
    /// The entry is being applied, or was when the process ended. Written only while tracing.
    Applying,
    /// The last attempt to apply the entry failed. The replica removes this marker before it
    /// retries the entry.
    Failed,
    /// An operator has agreed to skip the entry. This replica never applies the entry.
    Agreed,
    /// The cluster has decided to skip the entry.
    Skipped,
}

impl SkipMarker {
    const ALL: [Self; 4] = [Self::Applying, Self::Failed, Self::Agreed, Self::Skipped];

    fn extension(self) -> &'static str {
        match self {
            Self::Applying => "applying",
            Self::Failed => "failed",
            Self::Agreed => "agreed",
            Self::Skipped => "skipped",
        }
    }
}

/// The markers in one data directory. Each change is durable by the time its method returns.
#[derive(Clone)]
pub struct SkipMarkers {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl SkipMarkers {
    /// Opens the markers of a data directory.
    pub fn new(data_dir: &Path) -> Self {
        Self::on(Arc::new(RealDisk), data_dir)
    }

    /// Opens the markers like [`new`](Self::new), on the given disk.
    pub fn on(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self {
            disk,
            dir: data_dir.join("skips"),
        }
    }

    /// Returns all markers, in log order.
    pub fn all(&self) -> io::Result<BTreeMap<EntryId, SkipMarker>> {
        match self.disk.list(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
            names => Ok(names?.iter().filter_map(|name| parse(name)).collect()),
        }
    }

    /// Returns the marker about `entry`, if any.
    pub fn of(&self, entry: EntryId) -> io::Result<Option<SkipMarker>> {
        Ok(self.all()?.remove(&entry))
    }

    /// Returns whether the operator has enabled tracing, by creating [`TRACE_FILE`].
    pub fn is_tracing(&self) -> bool {
        self.disk
            .device(&self.dir.with_file_name(TRACE_FILE))
            .is_some()
    }

    /// Records that the state machine has failed at an entry.
    pub fn add_failed(&self, entry: EntryId) -> io::Result<()> {
        if self.change(entry, SkipMarker::Applying, SkipMarker::Failed)? {
            return Ok(());
        }
        self.disk.create_dir(&self.dir)?;
        self.disk.create(&self.path(entry, SkipMarker::Failed))?;
        self.sync()
    }

    /// Records a panic while applying `entry`, and returns the stop reason. An operator can skip
    /// the entry only if it was recorded.
    pub fn record_panic(&self, entry: EntryId, text: &str) -> StopReason {
        match self.add_failed(entry) {
            Ok(()) => StopReason::Command {
                entry,
                text: text.into(),
            },
            Err(error) => {
                let text = format!("{text} (at entry {entry}; cannot record the failure: {error})");
                StopReason::Panic(text.into())
            }
        }
    }

    /// Records that an operator agrees to skip an entry. Returns `false` if the state machine has
    /// not failed at that entry.
    pub fn agree(&self, entry: EntryId) -> io::Result<bool> {
        self.change(entry, SkipMarker::Failed, SkipMarker::Agreed)?;
        Ok(matches!(
            self.of(entry)?,
            Some(SkipMarker::Agreed | SkipMarker::Skipped)
        ))
    }

    /// Records that the cluster has decided to skip an entry.
    pub(super) fn mark_skipped(&self, entry: EntryId) -> io::Result<()> {
        self.change(entry, SkipMarker::Failed, SkipMarker::Skipped)?;
        self.change(entry, SkipMarker::Agreed, SkipMarker::Skipped)
            .map(drop)
    }

    /// Changes a marker from `old` to `new`. Returns whether the marker existed.
    fn change(&self, entry: EntryId, old: SkipMarker, new: SkipMarker) -> io::Result<bool> {
        self.finish(
            self.disk
                .rename(&self.path(entry, old), &self.path(entry, new)),
        )
    }

    /// Removes a marker. Returns whether the marker existed.
    pub fn remove(&self, entry: EntryId, marker: SkipMarker) -> io::Result<bool> {
        self.finish(self.disk.remove(&self.path(entry, marker)))
    }

    /// Makes the changes of other processes durable too.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.disk.sync_dir(&self.dir)
    }

    fn finish(&self, change: io::Result<()>) -> io::Result<bool> {
        match change {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            change => change.and_then(|()| self.sync()).map(|()| true),
        }
    }

    /// Returns the path of a marker. Colons are replaced, because some file systems do not allow
    /// them.
    fn path(&self, entry: EntryId, marker: SkipMarker) -> PathBuf {
        let name = format!("{entry}.{}", marker.extension());
        self.dir.join(name.replace(':', "-"))
    }
}

/// The markers are not synced, because they only have to survive the end of the process.
impl ApplyTrace for SkipMarkers {
    fn begin(&self, entry: EntryId) -> Result<(), StopReason> {
        if self.disk.device(&self.dir).is_none() {
            self.disk.create_dir(&self.dir).map_err(unusable)?;
        }
        let created = self.disk.create(&self.path(entry, SkipMarker::Applying));
        created.map(drop).map_err(unusable)
    }

    fn end(&self, entry: EntryId) -> Result<(), StopReason> {
        let removed = self.disk.remove(&self.path(entry, SkipMarker::Applying));
        removed.map_err(unusable)
    }
}

pub(super) fn unusable(error: io::Error) -> StopReason {
    let text = format!("cannot access `skips` in the data directory: {error}");
    StopReason::Storage(text.into())
}

fn parse(name: &str) -> Option<(EntryId, SkipMarker)> {
    let (entry, extension) = name.split_once('.')?;
    let marker = SkipMarker::ALL
        .iter()
        .find(|marker| marker.extension() == extension)?;
    Some((entry.replace('-', ":").parse().ok()?, *marker))
}
