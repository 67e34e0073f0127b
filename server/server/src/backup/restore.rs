//! Restores a backup, or a moment of an archive, into the data directory of one member of a new cluster.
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
use little_raft::cluster::ReplicaId;
use little_raft::raw::DurableStateMachine;
use little_raft_archive::args::AccessArgs;
use little_raft_archive::{Branch, HistoryId, WorkDir};
use little_raft_tools::restore::{Restoration, restore_group};

use super::bump::{self, BUMP, BUMP_MAX};
use super::{Backup, BackupArgs, PastArgs, PastError};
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
    /// The moment, if the backup is an archive.
    #[command(flatten)]
    pub moment: PastArgs,
    /// History that the restore of the first member has opened and printed. The other members get it in place of a moment.
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "at_cluster_time", "revision", "from_history"])]
    pub history: Option<HistoryId>,
    /// Whether to write the data directory and the archive.
    #[command(flatten)]
    pub access: AccessArgs,
}

impl RestoreArgs {
    /// Returns the URL of the archive, if the backup is one.
    fn archive_url(&self) -> Result<Option<&str>, RestoreError> {
        let source = &self.backup.file;
        match source
            .to_str()
            .filter(|url| url.contains("://") || source.is_dir())
        {
            None if self.moment.is_given() || self.history.is_some() => {
                Err(RestoreError::NoArchive(source.clone()))
            }
            url => Ok(url),
        }
    }

    fn data_dir(&self) -> PathBuf {
        let default = || self.member.default_data_dir();
        self.data_dir.clone().unwrap_or_else(default)
    }

    fn of_file(&self, source: io::Error) -> RestoreError {
        let path = self.backup.file.clone();
        RestoreError::File { path, source }
    }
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
    /// A moment was chosen, and the backup is no archive.
    #[error("{} is no archive, so it has no moments; an archive is a URL like s3://bucket/prefix, or a directory", .0.display())]
    NoArchive(PathBuf),
    /// The archive can't give the moment.
    #[error(transparent)]
    Past(#[from] PastError),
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
    Group(#[from] little_raft_tools::RecoverError),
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
    /// Where its data came from.
    pub origin: Origin,
}

/// The origin of a restored member's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A file. Its revisions were raised.
    Backup,
    /// A snapshot of etcd, whose revisions stay. Watches go on, if etcd has taken no write since.
    Etcd,
    /// A moment of an archive.
    Archive {
        /// The moment, in words.
        moment: String,
        /// The history of the new cluster, unless the archive is read-only.
        history: Option<HistoryId>,
    },
}

/// Runs the whole restore in a temporary directory, and describes what it would bring back.
///
/// # Errors
/// Those of [`restore`].
pub fn check(args: &RestoreArgs) -> Result<String, RestoreError> {
    let mut args = args.clone();
    args.access.dry_run = true;
    let (_, _, content) = build(&args, WorkDir::near)?;
    Ok(content)
}

/// Creates a data directory from a backup.
///
/// # Errors
/// If there is something in the data directory, or it can't be created from this backup with these settings. A failed
/// restore leaves no data directory.
pub fn restore(args: &RestoreArgs) -> Result<Restored, RestoreError> {
    let (unfinished, restored, _) = build(args, begin)?;
    finish(&unfinished.keep(), &restored.data_dir)?;
    Ok(restored)
}

/// Restores the member into the directory that `work_dir` creates for its data directory. Also
/// returns a description of the content.
fn build(
    args: &RestoreArgs,
    work_dir: fn(&Path) -> io::Result<WorkDir>,
) -> Result<(WorkDir, Restored, String), RestoreError> {
    let (own, members) = args.member.initial_members()?;
    let member = |state: &str| {
        let members = members.iter().map(|member| (member.id, &member.peer_address));
        Restoration::new(own.id, members, state).cluster_token(&args.member.initial_cluster_token)
    };
    let (url, data_dir) = (args.archive_url()?, args.data_dir());
    if holds_something(&data_dir) {
        return Err(RestoreError::Exists(data_dir));
    }
    let dir = work_dir(&data_dir).map_err(|source| RestoreError::DataDir {
        path: data_dir.clone(),
        source,
    })?;
    let (cluster, revision, origin, content) = match url {
        Some(url) => from_archive(args, url, member(""), dir.path()),
        None => from_file(args, member, dir.path()),
    }?;
    let restored = Restored {
        id: own.id,
        cluster,
        data_dir,
        revision,
        origin,
    };
    Ok((dir, restored, content))
}

/// The new cluster's id, its first revision, the origin of its data, and a description of it.
type Made = (u64, i64, Origin, String);

fn from_file(
    args: &RestoreArgs,
    member: impl Fn(&str) -> Restoration,
    dir: &Path,
) -> Result<Made, RestoreError> {
    let backup = Backup::open(&args.backup).map_err(|error| args.of_file(error))?;
    let usual = if backup.is_etcds() { None } else { Some(BUMP) };
    let (bump, summary) = (args.bump_revision.or(usual), backup.content.summary);
    let mut member = member(&format!("{:x}-{:x}", summary.revision, summary.hash));
    if let Some(by) = bump {
        member = member.first_command(bump::raise(by));
    }
    let cluster = make(args, dir, &member, |store| backup.restore(store))?;
    let revision = summary.revision.saturating_add_unsigned(bump.unwrap_or(0));
    Ok((
        cluster,
        revision,
        bump.map_or(Origin::Etcd, |_| Origin::Backup),
        format!("revision {}", summary.revision),
    ))
}

fn from_archive(
    args: &RestoreArgs,
    url: &str,
    member: Restoration,
    dir: &Path,
) -> Result<Made, RestoreError> {
    let archive = args.moment.moment.open(url);
    let archive = archive.and_then(|archive| args.access.apply(archive, args.history.is_none()));
    let archive = archive.map_err(PastError::from)?;
    let old = args.moment.replay(&archive, args.history, dir)?;
    let headroom = args.bump_revision.unwrap_or(BUMP);
    let branch = old.past.branch(&member, old.revision(), headroom);
    let Branch {
        id: history,
        revision,
    } = branch.map_err(PastError::from)?;
    let raise = bump::raise(revision.saturating_sub(old.revision()));
    let member = member.cluster_id(history.0).first_command(raise);
    let cluster = make(args, dir, &member, |store| old.copy_into(store))?;
    let (moment, history) = (old.describe(), Some(history));
    let history = history.filter(|_| args.history.is_some() || !args.access.read_only);
    Ok((
        cluster,
        revision.cast_signed(),
        Origin::Archive { moment, history },
        old.describe(),
    ))
}

/// Makes the log and the store of a member in `dir`, and returns its cluster's id.
fn make(
    args: &RestoreArgs,
    dir: &Path,
    member: &Restoration,
    fill: impl FnOnce(&mut Store) -> io::Result<()>,
) -> Result<u64, RestoreError> {
    let cluster = restore_group(log_dir(dir), member)?;
    let (mut store, (position, library)) = (Store::open(&store_file(dir))?, member.machine_at());
    let filled = fill(&mut store).and_then(|()| store.commit(position, &library));
    filled.map_err(|source| match source.kind() {
        io::ErrorKind::InvalidData => args.of_file(source),
        // A full disk is not the backup's fault.
        _ => RestoreError::DataDir {
            path: args.data_dir(),
            source,
        },
    })?;
    Ok(cluster)
}

/// Creates the temporary directory. The files of an earlier attempt are removed.
fn begin(data_dir: &Path) -> io::Result<WorkDir> {
    let unfinished = match data_dir.exists() {
        true => data_dir.join(RESTORING),
        false => {
            let mut name = data_dir.as_os_str().to_owned();
            name.push(".");
            name.push(RESTORING);
            name.into()
        }
    };
    WorkDir::create(|| match fs::remove_dir_all(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => data_dir::make(&unfinished).map(|()| unfinished),
    })
}

/// Returns whether somebody may need what is in the directory. If it can't be read, that counts as well.
fn holds_something(dir: &Path) -> bool {
    // A new volume has the second.
    let is_ours = |name: &OsStr| name == RESTORING || name == "lost+found";
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.any(|entry| entry.map_or(true, |entry| !is_ours(&entry.file_name()))),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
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
