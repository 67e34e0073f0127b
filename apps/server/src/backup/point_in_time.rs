//! Reconstructs the store at a point in time from an archive, in a temporary directory.

use std::io::{self, BufReader, BufWriter, Write};
use std::path::Path;
use std::{fs, thread};

use clap::Args;
use littleraft::raw::{RawStateMachine, Snapshot};
use littleraft_archive::args::RecoveryTargetArgs;
use littleraft_archive::time::Utc;
use littleraft_archive::{Archive, ArchiveError, PastState, RecoveryTarget, TimelineId, WorkDir};
use littleraft_cli::progress;

use crate::data_dir::{self, store_file};
use crate::store::{Store, StoreError};

const BUFFER_BYTES: usize = 256 << 10;

/// The flags that select a point in time in the archive.
#[derive(Args, Clone, Debug)]
pub struct PointInTimeArgs {
    /// The flags that select it by timestamp.
    #[command(flatten)]
    pub moment: RecoveryTargetArgs,
    /// Revision to use instead of --at; selects the last state in which this revision was current.
    #[arg(long, conflicts_with_all = ["at", "at_cluster_time"])]
    pub revision: Option<u64>,
}

/// An error from replaying an archive to a point in time.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PointInTimeError {
    /// The archive cannot be replayed to the requested point in time.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The temporary directory cannot be created.
    #[error("cannot create a temporary directory: {0}")]
    Directory(io::Error),
    /// The store cannot be created.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The store as it was at a point in time. Its temporary directory is removed on drop.
pub(super) struct PointInTimeStore {
    pub past: PastState<Store>,
    _dir: WorkDir,
}

impl PointInTimeArgs {
    pub(super) fn is_given(&self) -> bool {
        self.moment.has_time() || self.moment.from_timeline.is_some() || self.revision.is_some()
    }

    /// Replays the archive to the selected point in time, or to the start of the timeline
    /// `begin_of`. The temporary directory is created in `parent`.
    pub(super) fn replay(
        &self,
        archive: &Archive,
        begin_of: Option<TimelineId>,
        parent: &Path,
    ) -> Result<PointInTimeStore, PointInTimeError> {
        let moment = match (begin_of, self.revision) {
            (Some(timeline), _) => RecoveryTarget::BeginOf(timeline),
            (None, Some(revision)) => RecoveryTarget::Revision(revision, Store::revision),
            (None, None) => self.moment.moment(),
        };
        let dir = WorkDir::temporary(parent).map_err(PointInTimeError::Directory)?;
        let _sign = progress::busy("replaying");
        let past = archive.replay(|| empty_store(dir.path()), moment)?;
        Ok(PointInTimeStore { past, _dir: dir })
    }
}

/// Creates the store for one replay attempt, removing the files of the previous attempt.
pub(super) fn empty_store(dir: &Path) -> io::Result<Store> {
    let attempt = dir.join("store");
    if attempt.exists() {
        fs::remove_dir_all(&attempt)?;
    }
    data_dir::make(&attempt)?;
    Store::open(&store_file(&attempt)).map_err(io::Error::other)
}

impl PointInTimeStore {
    pub fn revision(&self) -> u64 {
        self.past.machine().revision()
    }

    /// Describes the point in time for the user.
    pub fn describe(&self) -> String {
        let (time, timeline) = (Utc(self.past.time), self.past.timeline);
        format!(
            "revision {} at {time}, on timeline {timeline}",
            self.revision()
        )
    }

    /// Replaces the contents of `store` with those of this store. The change takes effect at the
    /// next commit of `store`.
    pub fn copy_into(&self, store: &mut Store) -> io::Result<()> {
        let (mut view, (from, to)) = (self.past.machine().snapshot()?, io::pipe()?);
        thread::scope(|scope| {
            let writing = scope.spawn(move || {
                let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
                view.write_to(&mut to).and_then(|()| to.flush())
            });
            let restored = store.restore(&mut BufReader::with_capacity(BUFFER_BYTES, from));
            // A failure at one end of the pipe also breaks the other end, so report the root cause.
            match writing.join().expect("snapshot writer should not panic") {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
                _ => restored,
            }
        })
    }
}
