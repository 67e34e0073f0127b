//! Reconstructs the store at a point in time from an archive, in a temporary directory.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::{env, thread};

use apps_common::{ReplayError, ReplayedState};
use clap::Args;
use littleraft::raw::{RawStateMachine, Snapshot};
use littleraft_admin::cli::WorkDir;
use littleraft_archive::args::RecoveryTargetArgs;
use littleraft_archive::{Archive, RecoveryTarget};
use littleraft_cli::progress;

use crate::data_dir::store_file_in;
use crate::store::Store;

const BUFFER_BYTES: usize = 256 << 10;

/// The flags that select a point in time in the archive.
#[derive(Args, Clone, Debug)]
pub struct PointInTimeArgs {
    /// The flags that select it by timestamp.
    #[command(flatten)]
    pub point_in_time: RecoveryTargetArgs,
    /// Revision to use instead of --at; selects the last state in which this revision was current.
    #[arg(long, conflicts_with_all = ["at", "at_cluster_time"])]
    pub revision: Option<u64>,
}

impl PointInTimeArgs {
    pub(super) fn is_given(&self) -> bool {
        self.point_in_time.has_time()
            || self.point_in_time.from_timeline.is_some()
            || self.revision.is_some()
    }

    pub(super) fn target(&self) -> RecoveryTarget<Store> {
        match self.revision {
            Some(revision) => RecoveryTarget::Revision(revision, Store::revision),
            None => self.point_in_time.target(),
        }
    }
}

/// Creates a parent directory for a replay, which is removed even if the command is interrupted.
pub(super) fn scratch_dir() -> Result<WorkDir, ReplayError> {
    WorkDir::temporary(&env::temp_dir()).map_err(ReplayError::Directory)
}

/// Replays the archive up to `target` in a temporary directory under `parent`.
pub(super) fn replay(
    archive: &Archive,
    target: RecoveryTarget<Store>,
    parent: &Path,
) -> Result<ReplayedState<Store>, ReplayError> {
    let _spinner = progress::busy("replaying");
    ReplayedState::unchecked(archive, target, parent, empty_store)
}

/// Creates the store for one replay attempt.
pub(super) fn empty_store(dir: &Path) -> io::Result<Store> {
    Store::open(&store_file_in(dir)).map_err(io::Error::other)
}

/// Describes the point in time for the user.
pub(super) fn describe(state: &ReplayedState<Store>) -> String {
    format!("revision {} at {state}", state.past.machine().revision())
}

/// Replaces the contents of `store` with those of `source`. The change takes effect at the next
/// commit of `store`.
pub(super) fn copy(source: &Store, store: &mut Store) -> io::Result<()> {
    read_snapshot(source, |snapshot| store.restore(snapshot))
}

/// Streams a snapshot of `source` to `read`.
pub(super) fn read_snapshot<T>(
    source: &Store,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let mut view = source.snapshot()?;
    let (from, to) = io::pipe()?;
    thread::scope(|scope| {
        let writer = scope.spawn(move || {
            let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
            view.write_to(&mut to).and_then(|()| to.flush())
        });
        let result = read(&mut BufReader::with_capacity(BUFFER_BYTES, from));
        // A failure at one end of the pipe also breaks the other end, so report the root cause.
        match writer.join().expect("snapshot writer should not panic") {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => result,
        }
    })
}
