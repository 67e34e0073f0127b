//! An app's state at a moment of its archive, in a temporary directory.

use std::fmt;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use little_raft::raw::RawStateMachine;
use little_raft_archive::time::Utc;
use little_raft_archive::{Archive, ArchiveError, Moment, Past};
use tempfile::TempDir;
use thiserror::Error;

/// The beginning of the names of the temporary directories.
pub const REPLAY: &str = "replay-";
/// The most snapshots that are tried for one moment. Each further one needs more entries.
const SNAPSHOTS_MAX: usize = 3;

/// The state machine of an app.
pub trait Restorable: RawStateMachine + Sized {
    /// The name with which its group is [started](crate::ReplicaOptions::start).
    const GROUP: &str;

    /// Creates an empty state machine that keeps all of its files in `dir`.
    ///
    /// # Errors
    /// Those of the disk.
    fn create(dir: &Path) -> io::Result<Self>;

    /// Checks a replayed state. Only a machine that goes on with damaged parts needs this.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] names the corrupt parts. Other errors prove no corruption.
    fn check(&self) -> io::Result<()> {
        Ok(())
    }
}

/// The reason why a moment was not replayed.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// The archive can't give the moment.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// There is no place for the state.
    #[error("can't make a temporary directory for the replay: {0}")]
    Directory(#[from] io::Error),
    /// An I/O error prevented the check of the state.
    #[error("cannot check the replayed state: {0}")]
    Check(io::Error),
    /// The state has this damage from each snapshot that was tried.
    #[error(
        "at this moment of the archive, {0}; no earlier snapshot helps, so choose a moment after the next snapshot"
    )]
    Damaged(String),
}

/// A state at a moment. Its files are removed when this is dropped. As text, it names the moment.
pub struct Replayed<M> {
    /// The state and its moment.
    pub past: Past<M>,
    _dir: TempDir,
}

impl<M: Restorable> Replayed<M> {
    /// Replays a moment in a temporary directory within `parent`. If `check` finds damage, it begins again with the snapshot before.
    ///
    /// # Errors
    /// If the archive doesn't have the moment undamaged, and those of the store and the disk.
    pub fn new(
        archive: &Archive,
        moment: Moment<M>,
        parent: &Path,
        check: impl Fn(&M) -> io::Result<()>,
    ) -> Result<Self, ReplayError> {
        let (mut replayed, mut tried) = (Self::unchecked(archive, moment, parent)?, 1);
        while let Err(error) = check(replayed.past.machine()) {
            if error.kind() != io::ErrorKind::InvalidData {
                return Err(ReplayError::Check(error));
            }
            let damage = error.to_string();
            if tried == SNAPSHOTS_MAX {
                return Err(ReplayError::Damaged(damage));
            }
            crate::log!("in the replay of the archive, {damage}; the snapshot before is tried");
            let earlier = archive.clone().before_snapshot_of(&replayed.past);
            drop(replayed);
            replayed = match Self::unchecked(&earlier, moment, parent) {
                Err(error) if error.is_no_moment() => Err(ReplayError::Damaged(damage)),
                replayed => replayed,
            }?;
            tried += 1;
        }
        Ok(replayed)
    }

    fn unchecked(archive: &Archive, moment: Moment<M>, parent: &Path) -> Result<Self, ReplayError> {
        let dir = tempfile::Builder::new()
            .prefix(REPLAY)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let attempt = dir.path().join("state");
        let new = || {
            // An attempt with a corrupted snapshot leaves its files behind.
            if attempt.exists() {
                fs::remove_dir_all(&attempt)?;
            }
            fs::create_dir(&attempt)?;
            M::create(&attempt)
        };
        let past = archive.replay(new, moment)?;
        Ok(Self { past, _dir: dir })
    }
}

impl ReplayError {
    /// Returns whether the archive works, but the moment is missing or ambiguous.
    pub fn is_no_moment(&self) -> bool {
        use ArchiveError::{Ambiguous, AmbiguousTime, Empty, Gap, NoSuchMoment};
        matches!(
            self,
            Self::Archive(
                Ambiguous(_) | AmbiguousTime { .. } | Empty(_) | Gap { .. } | NoSuchMoment(_)
            )
        )
    }
}

impl<M> fmt::Display for Replayed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Past { time, history, .. } = self.past;
        write!(f, "{} of history {history}", Utc(time))
    }
}
