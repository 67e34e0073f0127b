//! Rebuilds a state at a point in time from its archive, in a temporary directory.

use std::fmt;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use axum::Router;
use littleraft::raw::RawStateMachine;
use littleraft::request::WeakReplica;
use littleraft_admin::cli::{self, RestoreArgs};
use littleraft_archive::time::Utc;
use littleraft_archive::{Archive, ArchiveError, PastState, RecoveryTarget};
use tempfile::TempDir;
use thiserror::Error;

/// The maximum number of snapshots from which a replay is attempted for one point in time. The
/// older the snapshot, the more entries must be replayed.
const SNAPSHOTS_MAX: usize = 3;

/// The state machine of an app, which can be restored from an archive or a backup.
pub trait Restorable: RawStateMachine + Sized {
    /// The name that is passed to [`start`](crate::ReplicaOptions::start). It is both the cluster
    /// token and the format of the data directory.
    const CLUSTER_NAME: &str;

    /// Creates an empty state machine that keeps all of its files in `dir`.
    ///
    /// # Errors
    /// Returns an error if a file operation fails.
    fn create(dir: &Path) -> io::Result<Self>;

    /// Returns the app's own routes on the admin port.
    fn admin_routes(_: WeakReplica<Self>) -> Router {
        Router::new()
    }

    /// Restores a backup. A state machine with a stager must override this method.
    ///
    /// # Errors
    /// Returns an error if the backup or the data directory is unusable.
    fn restore_backup(args: &RestoreArgs) -> Result<(), cli::Error> {
        args.run()
    }

    /// Checks a replayed state for corruption. A state machine needs to implement this method only
    /// if it can keep running while parts of its state are corrupt.
    ///
    /// # Errors
    /// An error of kind [`io::ErrorKind::InvalidData`] lists the corrupt parts. Other errors do not
    /// indicate corruption.
    fn check(&self) -> io::Result<()> {
        Ok(())
    }
}

/// An error from replaying an archive.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// The archive cannot provide the requested point in time.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The temporary directory could not be created.
    #[error("cannot create a temporary directory for the replay: {0}")]
    Directory(#[from] io::Error),
    /// The replayed state could not be checked because of an I/O error.
    #[error("cannot check the replayed state: {0}")]
    Check(io::Error),
    /// The replayed state was corrupt regardless of the snapshot from which the replay started.
    #[error(
        "the archive is corrupt at this point in time, even when replayed from earlier snapshots: \
         {0}; choose a time after the next snapshot"
    )]
    Corrupt(String),
}

/// The state at a point in time. Its files are removed on drop. `Display` prints the time and the
/// timeline.
pub struct ReplayedState<M> {
    /// The state and its point in time.
    pub past: PastState<M>,
    _dir: TempDir,
}

impl<M: Restorable> ReplayedState<M> {
    /// Replays the archive up to `target` in a temporary directory under `parent`. If `check` finds
    /// corruption, the replay is retried from the previous snapshot.
    ///
    /// # Errors
    /// Returns an error if the archive has no intact state for `target`, or an object store or file
    /// operation fails.
    pub fn new(
        archive: &Archive,
        target: RecoveryTarget<M>,
        parent: &Path,
        check: impl Fn(&M) -> io::Result<()>,
    ) -> Result<Self, ReplayError> {
        let mut replayed = Self::unchecked(archive, target, parent, M::create)?;
        let mut attempts = 1;
        while let Err(error) = check(replayed.past.machine()) {
            if error.kind() != io::ErrorKind::InvalidData {
                return Err(ReplayError::Check(error));
            }
            let corruption = error.to_string();
            if attempts == SNAPSHOTS_MAX {
                return Err(ReplayError::Corrupt(corruption));
            }
            crate::log!(
                "replayed state is corrupt: {corruption}; retrying from the previous snapshot"
            );
            let earlier = archive.clone().before_snapshot_of(&replayed.past);
            drop(replayed);
            replayed = match Self::unchecked(&earlier, target, parent, M::create) {
                Err(error) if error.is_target_unavailable() => {
                    Err(ReplayError::Corrupt(corruption))
                }
                replayed => replayed,
            }?;
            attempts += 1;
        }
        Ok(replayed)
    }
}

impl<M: RawStateMachine> ReplayedState<M> {
    /// Replays the archive up to `target` in a temporary directory under `parent`, without checking
    /// the result. `create` creates an empty state machine in the directory that it receives.
    ///
    /// # Errors
    /// Returns an error if the archive has no state for `target`, or an object store or file
    /// operation fails.
    pub fn unchecked(
        archive: &Archive,
        target: RecoveryTarget<M>,
        parent: &Path,
        create: impl Fn(&Path) -> io::Result<M>,
    ) -> Result<Self, ReplayError> {
        let dir = tempfile::Builder::new()
            .prefix("replay-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let attempt = dir.path().join("state");
        let new = || {
            // An attempt with a corrupted snapshot leaves its files behind.
            if attempt.exists() {
                fs::remove_dir_all(&attempt)?;
            }
            fs::create_dir(&attempt)?;
            create(&attempt)
        };
        let past = archive.replay(new, target)?;
        Ok(Self { past, _dir: dir })
    }
}

impl ReplayError {
    /// Returns whether this error means that the archive is readable, but the requested point in
    /// time is missing or ambiguous.
    fn is_target_unavailable(&self) -> bool {
        use ArchiveError::{Ambiguous, AmbiguousTime, Empty, Gap, TargetNotFound};
        matches!(
            self,
            Self::Archive(
                Ambiguous(_) | AmbiguousTime { .. } | Empty(_) | Gap { .. } | TargetNotFound(_)
            )
        )
    }
}

impl<M> fmt::Display for ReplayedState<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PastState { time, timeline, .. } = self.past;
        write!(f, "{} on timeline {timeline}", Utc(time))
    }
}
