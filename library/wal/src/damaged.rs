//! The directory of a replica that is about to give up its data.

use std::io::ErrorKind;
use std::path::Path;

use little_raft_core::{HardState, Identity, Position};

use crate::directory::lock;
use crate::disk::{Disk, DiskLock};
use crate::error::{OpenError, unless_corrupt};
use crate::log_state::LogState;
use crate::manifest::Manifest;
use crate::recovery::readable_part;
use crate::segment::segment_number;
use crate::wal::Wal;

/// The part of a stopped replica's directory that can still be read. The directory is locked as long as this value lives.
#[derive(Default)]
pub struct DamagedDirectory {
    /// The replica that the directory belongs to, if that can be read.
    pub identity: Option<Identity>,
    /// The hard state before the first damage.
    pub hard_state: HardState,
    /// The position after which the log begins, as far as it can be read.
    pub base: Position,
    /// The last entry before the first damage.
    pub last: Position,
    /// The names of the log's files and folders. If they are removed in this order, what is left is damaged until nothing is left.
    pub names: Vec<String>,
    _lock: Option<Box<dyn DiskLock>>,
}

impl DamagedDirectory {
    /// Locks and reads the directory `dir`. Corruption is not an error here.
    ///
    /// A missing directory counts as empty. It is not created, because it may have been renamed,
    /// and an operator who moves it back would otherwise move it into the new one.
    ///
    /// # Errors
    /// If the directory cannot be locked, or an I/O error occurs. [`OpenError::Locked`] means that the replica is running.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, OpenError> {
        let failed = |error| OpenError::io(dir, error);
        if disk
            .list(dir)
            .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        {
            return Ok(Self::default());
        }
        let lock = lock(disk, dir)?;
        let identity = unless_corrupt(Wal::identity(disk, dir))?.flatten();
        let log = match &identity {
            Some(identity) => read_log(disk, dir, identity.directory_id)?,
            None => LogState::default(),
        };
        let mut names = disk.list(dir).map_err(failed)?;
        names.retain(|name| turn(name).is_some());
        names.sort_by_key(|name| turn(name));
        Ok(Self {
            identity,
            hard_state: log.hard_state,
            base: log.base.position,
            last: Position::new(log.last, log.term_at(log.last).unwrap_or(0)),
            names,
            _lock: Some(lock),
        })
    }
}

fn read_log(disk: &dyn Disk, dir: &Path, directory_id: u64) -> Result<LogState, OpenError> {
    match unless_corrupt(Manifest::load(disk, dir, directory_id))? {
        Some(manifest) => readable_part(disk, dir, directory_id, manifest.listed()),
        None => Ok(LogState::default()),
    }
}

/// Returns when a file of the log is removed. The manifest goes first and the identity last: one without the other is damage.
fn turn(name: &str) -> Option<u8> {
    match name {
        "manifest" => Some(0),
        "snapshots" | "recovered" => Some(1),
        _ if segment_number(name).is_some() => Some(1),
        "identity" => Some(2),
        _ => None,
    }
}
