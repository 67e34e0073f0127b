//! Restores a backup into the data directory of one member of a new cluster.
//!
//! The backup lacks what the old cluster acknowledged after the backup was saved. So the new cluster is another one.
//! Its revisions rise above all that the old cluster may have shown, and earlier revisions can't be read any more
//! (P59). Revisions stay only for a snapshot of etcd, since etcd is stopped for good before its last snapshot.
//!
//! The directory is created under a temporary name, and renamed when it is complete. After a crash there is either no data
//! directory or a complete one. A directory that exists and is empty may be a mounted volume, which can't be replaced: it is
//! filled from a temporary directory inside.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use little_raft::StateMachine;
use little_raft::recovery::{Restoration, restore_group};
use little_raft::state_machine::LibraryState;
use little_raft::{Position, ReplicaId};

use super::bump::{self, BUMP, BUMP_MAX};
use super::{Backup, BackupArgs};
use crate::config::{ConfigError, MemberArgs};
use crate::data_dir::{self, log_dir, store_file};
use crate::store::{Store, StoreError};

/// The arguments of `snapshot restore`. The flags are etcdutl's.
#[derive(Args, Clone, Debug)]
pub struct RestoreArgs {
    /// The backup.
    #[command(flatten)]
    pub backup: BackupArgs,
    /// The identity of the member. Name and peer URL differ for each member, the other flags are the same. `serve`
    /// gets the same flags.
    #[command(flatten)]
    pub member: MemberArgs,
    /// Data directory to create, or an empty one [default: NAME.little-raft]
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// Number to add to all revisions, so that none that a client remembers is used again: more than the writes that
    /// are lost. Earlier revisions count as compacted [default: 1000000000; for a snapshot of etcd, revisions stay]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=BUMP_MAX))]
    pub bump_revision: Option<u64>,
    /// Accepted for compatibility with etcdutl; it is always on.
    #[arg(long)]
    pub mark_compacted: bool,
}

/// The name of a temporary directory, or its ending.
const RESTORING: &str = "restoring";

/// The error that prevented a restore.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The settings can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The backup can't be used.
    #[error("{}: {source}", path.display())]
    File {
        /// The backup file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// The data directory has something in it.
    #[error("{} exists already and isn't empty; name a new data directory", .0.display())]
    Exists(PathBuf),
    /// The data directory can't be created.
    #[error("can't make {}: {source}", path.display())]
    DataDir {
        /// The data directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The store can't be created.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The log can't be created.
    #[error(transparent)]
    Group(#[from] little_raft::error::RecoverError),
}

/// A restored member, which can be started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Its id.
    pub id: ReplicaId,
    /// The id of the new cluster.
    pub cluster: u64,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// The first revision of the new cluster.
    pub revision: i64,
    /// Whether the revisions are those of etcd. Then watches go on, if etcd has taken no write since the backup.
    pub continues: bool,
}

/// Creates a data directory from a backup.
///
/// # Errors
/// If there is something in the data directory, or it can't be created from this backup with these settings. A failed
/// restore leaves no data directory.
pub fn restore(args: &RestoreArgs) -> Result<Restored, RestoreError> {
    let (own, initial_members) = args.member.initial_members()?;
    let default_dir = || args.member.default_data_dir();
    let data_dir = args.data_dir.clone().unwrap_or_else(default_dir);
    let of_file = |source| RestoreError::File {
        path: args.backup.file.clone(),
        source,
    };
    let backup = Backup::open(&args.backup).map_err(of_file)?;
    let usual = if backup.is_etcds() { None } else { Some(BUMP) };
    let bump = args.bump_revision.or(usual);
    let summary = backup.content.summary;
    let initial_members = initial_members
        .into_iter()
        .map(|it| (it.id, it.peer_address));
    let state = format!("{:x}-{:x}", summary.revision, summary.hash);
    let mut restoration = Restoration::new(own.id, initial_members, state)
        .cluster_token(&args.member.initial_cluster_token);
    if let Some(by) = bump {
        restoration = restoration.first_command(bump::raise(by));
    }
    let unfinished = begin(&data_dir)?;
    let cluster = restore_group(log_dir(&unfinished), &restoration)?;
    let mut store = Store::open(&store_file(&unfinished))?;
    fill(&mut store, backup, restoration.machine_at()).map_err(of_file)?;
    drop(store);
    finish(&unfinished, &data_dir)?;
    Ok(Restored {
        id: own.id,
        cluster,
        data_dir,
        revision: summary.revision.saturating_add_unsigned(bump.unwrap_or(0)),
        continues: bump.is_none(),
    })
}

/// Creates the temporary directory. The files of an earlier attempt are removed.
fn begin(data_dir: &Path) -> Result<PathBuf, RestoreError> {
    let unfinished = match data_dir.exists() {
        true => data_dir.join(RESTORING),
        false => {
            let mut name = data_dir.as_os_str().to_owned();
            name.push(".");
            name.push(RESTORING);
            name.into()
        }
    };
    if holds_something(data_dir) {
        return Err(RestoreError::Exists(data_dir.into()));
    }
    let made = match fs::remove_dir_all(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => data_dir::make(&unfinished),
    };
    match made {
        Ok(()) => Ok(unfinished),
        Err(source) => Err(RestoreError::DataDir {
            path: unfinished,
            source,
        }),
    }
}

/// Returns whether somebody may need what is in the directory. If it can't be read, that counts as well.
fn holds_something(dir: &Path) -> bool {
    // A new volume has the second.
    let is_ours = |name: &OsStr| name == RESTORING || name == "lost+found";
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.any(|it| it.map_or(true, |it| !is_ours(&it.file_name()))),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

fn fill(store: &mut Store, backup: Backup, at: (Position, LibraryState)) -> io::Result<()> {
    backup.restore(store)?;
    store.commit(at.0, &at.1)
}

/// Gives the complete directory its final name. The files in it are flushed already, but their names are not.
fn finish(unfinished: &Path, data_dir: &Path) -> Result<(), RestoreError> {
    let flushed = File::open(unfinished).and_then(|dir| dir.sync_all());
    let renamed = flushed.and_then(|()| match unfinished.parent() == Some(data_dir) {
        true => move_up(unfinished, data_dir),
        false => data_dir::rename(unfinished, data_dir),
    });
    renamed.map_err(|source| RestoreError::DataDir {
        path: data_dir.into(),
        source,
    })
}

/// Moves everything out of the temporary directory. The log comes first: without the store, it doesn't start.
fn move_up(unfinished: &Path, data_dir: &Path) -> io::Result<()> {
    for part in [log_dir, store_file] {
        data_dir::rename(&part(unfinished), &part(data_dir))?;
    }
    fs::remove_dir(unfinished)
}
