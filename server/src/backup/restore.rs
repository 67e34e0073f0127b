//! Restores a backup into the data directory of one member of a new cluster.
//!
//! A backup lacks the writes that the old cluster acknowledged after the backup was saved, so the
//! restored cluster gets a new identity. Its revision is bumped above any revision that the old
//! cluster may have served, and earlier revisions are treated as compacted. Revisions are preserved
//! only for an etcd snapshot, because an operator who migrates from etcd shuts it down permanently
//! before taking the final snapshot.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use littleraft::membership::ReplicaId;
use littleraft::raw::DurableStateMachine;
use littleraft_admin::cli::Staging;
use littleraft_admin::offline::{Restoration, restore_cluster};

use super::bump::{self, BUMP, BUMP_MAX};
use super::{Backup, BackupArgs};
use crate::config::{ConfigError, MemberArgs};
use crate::data_dir::{self, state_dir, store_file};
use crate::store::{Store, StoreError};

/// The arguments of `snapshot restore`. The flags match those of etcdutl.
#[derive(Args, Clone, Debug)]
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
    /// Check that the backup can be restored, without creating the data directory.
    #[arg(long)]
    pub dry_run: bool,
}

impl RestoreArgs {
    fn data_dir(&self) -> PathBuf {
        let default = || self.member.default_data_dir();
        self.data_dir.clone().unwrap_or_else(default)
    }

    fn fill_error(&self, source: io::Error) -> RestoreError {
        match source.kind() {
            io::ErrorKind::InvalidData => self.file_error(source),
            // Do not attribute errors such as a full disk to the backup.
            _ => RestoreError::DataDir { path: self.data_dir(), source },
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
    Cluster(#[from] littleraft_admin::offline::Error),
}

/// A restored member that is ready to start.
pub(super) struct RestoredMember {
    /// The member ID.
    pub id: ReplicaId,
    /// The ID of the new cluster.
    pub cluster: u64,
    /// The member's data directory.
    pub data_dir: PathBuf,
    /// The revision of the backup.
    pub backup_revision: i64,
    /// The amount added to that revision, or `None` if the revisions of an etcd snapshot are
    /// preserved.
    pub bump: Option<u64>,
}

/// Creates a data directory from a backup. A dry run uses a temporary directory instead.
///
/// # Errors
///
/// Returns an error if the data directory is not empty, or cannot be created from this backup and
/// configuration. A failed restore leaves no data directory behind.
pub(super) fn restore(args: &RestoreArgs) -> Result<RestoredMember, RestoreError> {
    let (own, members) = args.member.initial_members()?;
    let data_dir = args.data_dir();
    Staging::new(&data_dir).restore(args.dry_run, |dir| {
        let backup = Backup::open(&args.backup).map_err(|error| args.file_error(error))?;
        let is_alone = members.len() == 1;
        let default_bump = (!backup.is_etcd_format()).then_some(BUMP);
        let bump = args.bump_revision.or(default_bump);
        let summary = backup.content.summary;
        let state = format!("{:x}-{:x}", summary.revision, summary.hash);
        let members = members.iter().map(|member| (member.id, &member.peer_address));
        let mut member = Restoration::new(own.id, members, state.as_str())
            .cluster_token(&args.member.initial_cluster_token);
        if let Some(by) = bump {
            member = member.first_command(bump::raise(by));
        }
        // Unlike several members, a sole one need not derive an ID that is the same for each restore.
        if is_alone {
            member = member.cluster_id(RandomState::new().hash_one(()));
        }
        if let Some(cluster) = backup.cluster {
            member = member.replaces(cluster);
        }
        Ok(RestoredMember {
            id: own.id,
            cluster: create_member(args, dir, &member, backup)?,
            data_dir: data_dir.clone(),
            backup_revision: summary.revision,
            bump,
        })
    })
}

/// Creates a member's log and store in `dir` and returns the cluster ID.
fn create_member(
    args: &RestoreArgs,
    dir: &Path,
    member: &Restoration,
    backup: Backup,
) -> Result<u64, RestoreError> {
    let cluster = restore_cluster(dir, member)?;
    data_dir::create_staged_dir(&state_dir(dir))?;
    let mut store = Store::open(&store_file(dir))?;
    let (position, library) = member.machine_at();
    let filled = backup.restore(&mut store).and_then(|()| store.commit(position, &library));
    filled.map_err(|error| args.fill_error(error))?;
    Ok(cluster)
}
