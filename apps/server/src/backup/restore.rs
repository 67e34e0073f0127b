//! Restores a backup, or a point in time from an archive, into the data directory of one member of
//! a new cluster.
//!
//! A backup lacks the writes that the old cluster acknowledged after the backup was saved, so the
//! restored cluster gets a new identity. Its revision is bumped above any revision that the old
//! cluster may have served, and earlier revisions are treated as compacted. Revisions are preserved
//! only for an etcd snapshot, because an operator who migrates from etcd shuts it down permanently
//! before taking the final snapshot.

use std::io;
use std::path::{Path, PathBuf};

use apps_common::{ReplayError, RestoreMode};
use clap::Args;
use littleraft::membership::ReplicaId;
use littleraft::raw::DurableStateMachine;
use littleraft_admin::cli::Staging;
use littleraft_archive::{Branch, TimelineId};
use littleraft_tools::restore::{Restoration, restore_cluster};

use super::bump::{self, BUMP, BUMP_MAX};
use super::point_in_time::{copy, describe, replay};
use super::{Backup, BackupArgs, PointInTimeArgs};
use crate::config::{ConfigError, MemberArgs};
use crate::data_dir::{self, state_dir, store_file};
use crate::store::{Store, StoreError};

/// The arguments of `snapshot restore`. The flags match those of etcdutl.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("timeline", |arg| arg.conflicts_with("revision")))]
pub struct RestoreArgs {
    /// The backup.
    #[command(flatten)]
    pub backup: BackupArgs,
    /// The identity of the member. Each member has its own name and peer URL, and the remaining
    /// flags must be the same on all members. Pass the same flags to `serve`.
    #[command(flatten)]
    pub member: MemberArgs,
    /// Data directory to restore into; must be missing or empty [default: NAME.little-raft]
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// Amount to add to the revision so that clients never see a revision reused; must exceed the
    /// number of lost writes. Earlier revisions are marked compacted [default: 1000000000; no bump
    /// for an etcd snapshot]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=BUMP_MAX))]
    pub bump_revision: Option<u64>,
    /// Accepted for compatibility with etcdutl; always enabled.
    #[arg(long)]
    pub mark_compacted: bool,
    /// The point in time, if restoring from an archive.
    #[command(flatten)]
    pub point_in_time: PointInTimeArgs,
    /// The timeline to join, and whether to write the data directory and the archive.
    #[command(flatten)]
    pub mode: RestoreMode,
}

impl RestoreArgs {
    /// Returns the archive URL, if the source is an archive.
    fn archive_url(&self) -> Result<Option<&str>, RestoreError> {
        let source = &self.backup.file;
        match source
            .to_str()
            .filter(|url| url.contains("://") || source.is_dir())
        {
            None if self.point_in_time.is_given() || self.mode.timeline.is_some() => {
                Err(RestoreError::NoArchive(source.clone()))
            }
            url => Ok(url),
        }
    }

    fn data_dir(&self) -> PathBuf {
        let default = || self.member.default_data_dir();
        self.data_dir.clone().unwrap_or_else(default)
    }

    fn fill_error(&self, source: io::Error) -> RestoreError {
        match source.kind() {
            io::ErrorKind::InvalidData => self.file_error(source),
            // Do not attribute errors such as a full disk to the backup.
            _ => RestoreError::DataDir {
                path: self.data_dir(),
                source,
            },
        }
    }

    fn file_error(&self, source: io::Error) -> RestoreError {
        let path = self.backup.file.clone();
        RestoreError::File { path, source }
    }
}

/// An error from restoring a backup.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The backup file is unreadable or invalid.
    #[error("{}: {source}", path.display())]
    File {
        /// The backup file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A point in time was specified, but the source is not an archive.
    #[error("{} is not an archive, so a point in time cannot be selected; an archive is a URL \
         such as s3://bucket/prefix, or a directory", .0.display())]
    NoArchive(PathBuf),
    /// The archive cannot be replayed to the requested point in time.
    #[error(transparent)]
    Past(#[from] ReplayError),
    /// The data directory is not empty, or the restored files cannot be installed in it.
    #[error(transparent)]
    Staging(#[from] io::Error),
    /// The data directory cannot be created.
    #[error("cannot create {}: {source}", path.display())]
    DataDir {
        /// The data directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The store cannot be created.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The log cannot be created.
    #[error(transparent)]
    Cluster(#[from] littleraft_tools::RecoverError),
}

/// A restored member that is ready to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredMember {
    /// The member ID.
    pub id: ReplicaId,
    /// The ID of the new cluster.
    pub cluster: u64,
    /// The member's data directory.
    pub data_dir: PathBuf,
    /// The first revision of the new cluster.
    pub revision: i64,
    /// The source of the data.
    pub origin: DataOrigin,
}

/// The origin of a restored member's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataOrigin {
    /// A backup file, restored with bumped revisions.
    Backup,
    /// An etcd snapshot, restored with its revisions preserved. Watches can resume if etcd has
    /// accepted no writes since the snapshot.
    Etcd,
    /// A point in time in an archive.
    Archive {
        /// A description of the point in time.
        point_in_time: String,
        /// The timeline of the new cluster.
        timeline: TimelineId,
    },
}

/// Performs a trial restore in a temporary directory and returns a description of the restored
/// data.
///
/// # Errors
///
/// Returns the same errors as [`restore`].
pub fn check(args: &RestoreArgs) -> Result<String, RestoreError> {
    let mut args = args.clone();
    args.mode.access.dry_run = true;
    Ok(build(&args)?.1)
}

/// Creates a data directory from a backup.
///
/// # Errors
///
/// Returns an error if the data directory is not empty, or cannot be created from this backup and
/// configuration. A failed restore leaves no data directory behind.
pub fn restore(args: &RestoreArgs) -> Result<RestoredMember, RestoreError> {
    Ok(build(args)?.0)
}

/// Restores the member, and also returns a description of the restored data.
fn build(args: &RestoreArgs) -> Result<(RestoredMember, String), RestoreError> {
    let (own, members) = args.member.initial_members()?;
    let member = |state: &str| {
        let members = members
            .iter()
            .map(|member| (member.id, &member.peer_address));
        Restoration::new(own.id, members, state).cluster_token(&args.member.initial_cluster_token)
    };
    let url = args.archive_url()?;
    let data_dir = args.data_dir();
    let fill = |dir: &Path| match url {
        Some(url) => from_archive(args, url, member(""), dir),
        None => from_file(args, member, dir),
    };
    let outcome = Staging::new(&data_dir).restore(args.mode.access.dry_run, fill)?;
    let restored = RestoredMember {
        id: own.id,
        cluster: outcome.cluster,
        data_dir,
        revision: outcome.revision,
        origin: outcome.origin,
    };
    Ok((restored, outcome.description))
}

/// The result of filling a data directory.
struct RestoreOutcome {
    /// The ID of the new cluster.
    cluster: u64,
    /// The first revision of the new cluster.
    revision: i64,
    origin: DataOrigin,
    /// A description of the restored data.
    description: String,
}

fn from_file(
    args: &RestoreArgs,
    member: impl Fn(&str) -> Restoration,
    dir: &Path,
) -> Result<RestoreOutcome, RestoreError> {
    let backup = Backup::open(&args.backup).map_err(|error| args.file_error(error))?;
    let default_bump = if backup.is_etcd_format() {
        None
    } else {
        Some(BUMP)
    };
    let bump = args.bump_revision.or(default_bump);
    let summary = backup.content.summary;
    let mut member = member(&format!("{:x}-{:x}", summary.revision, summary.hash));
    if let Some(by) = bump {
        member = member.first_command(bump::raise(by));
    }
    let cluster = create_member(
        dir,
        &member,
        |store| backup.restore(store),
        |error| args.fill_error(error),
    )?;
    let revision = summary.revision.saturating_add_unsigned(bump.unwrap_or(0));
    Ok(RestoreOutcome {
        cluster,
        revision,
        origin: match bump {
            Some(_) => DataOrigin::Backup,
            None => DataOrigin::Etcd,
        },
        description: format!("revision {}", summary.revision),
    })
}

fn from_archive(
    args: &RestoreArgs,
    url: &str,
    member: Restoration,
    dir: &Path,
) -> Result<RestoreOutcome, RestoreError> {
    let archive = args.mode.open(url, &args.point_in_time.point_in_time);
    let archive = archive.map_err(ReplayError::from)?;
    let target = args.mode.target(args.point_in_time.target());
    let old = replay(&archive, target, &dir.with_file_name(""))?;
    let source = old.past.machine();
    let source_revision = source.revision();
    let headroom = args.bump_revision.unwrap_or(BUMP);
    let branched = old.past.branch(member, source_revision, headroom);
    let (member, Branch { id, revision }) = branched.map_err(ReplayError::from)?;
    let member = member.first_command(bump::raise(revision.saturating_sub(source_revision)));
    let cluster = create_member(
        dir,
        &member,
        |store| copy(source, store),
        |error| args.fill_error(error),
    )?;
    let description = describe(&old);
    Ok(RestoreOutcome {
        cluster,
        revision: revision.cast_signed(),
        origin: DataOrigin::Archive {
            point_in_time: description.clone(),
            timeline: id,
        },
        description,
    })
}

/// Creates a member's log and store in `dir` and returns the cluster ID.
fn create_member(
    dir: &Path,
    member: &Restoration,
    fill: impl FnOnce(&mut Store) -> io::Result<()>,
    map_error: impl FnOnce(io::Error) -> RestoreError,
) -> Result<u64, RestoreError> {
    let cluster = restore_cluster(dir, member)?;
    data_dir::create_staged_dir(&state_dir(dir))?;
    let mut store = Store::open(&store_file(dir))?;
    let (position, library) = member.machine_at();
    let filled = fill(&mut store).and_then(|()| store.commit(position, &library));
    filled.map_err(map_error)?;
    Ok(cluster)
}
