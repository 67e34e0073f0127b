//! Quorum-loss recovery: makes one surviving member the only member of a new cluster.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use apps_common::recover::{RecoverError as CommonError, RecoverOptions};
use clap::Args;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId};
use littleraft_archive::{Archive, Branch};
use littleraft_cli::progress;
use littleraft_tools::preserve_owner;
use littleraft_tools::recover::{Recovered, Recovery, Survivor, recover_cluster};

use crate::backup::bump::{self, Bump};
use crate::data_dir::{DirError, check_layout, store_file};
use crate::store::{Salvage, Store, StoreError};

const ARCHIVE_HELP: &str = "URL of the cluster's archive, if any. It is compared with this member, \
     and revisions are bumped above those of all archived timelines";

/// Recover a cluster from one surviving member. Without --accept-data-loss, only print what would
/// happen.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("archive_url", |arg| arg.help(ARCHIVE_HELP)))]
pub struct RecoverArgs {
    /// The member and its archive.
    #[command(flatten)]
    pub options: RecoverOptions,
    /// List the corrupt records in the store, and remove them in the recovery. A key whose newest
    /// record is removed reverts to an earlier state or disappears.
    #[arg(long)]
    pub salvage: bool,
    /// The revision bump.
    #[command(flatten)]
    pub bump: Bump,
}

/// An error from quorum-loss recovery.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The log or the archive cannot be used.
    #[error(transparent)]
    Common(#[from] CommonError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The data directory belongs to etcd or cannot be accessed.
    #[error(transparent)]
    DataDir(#[from] DirError),
    /// The data directory is unusable, or the output cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl RecoverError {
    /// Returns the exit code: 3 for corrupt data and 1 otherwise.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Common(CommonError::Cluster(littleraft_tools::RecoverError::Corrupt(_)))
            | Self::Store(StoreError::Corrupt { .. }) => ExitCode::from(3),
            _ => ExitCode::from(1),
        }
    }
}

/// Prints the member's state and what may be lost. If `accept_data_loss` is set, also recovers the
/// cluster.
///
/// # Errors
///
/// Returns an error if the cluster cannot be recovered from this member.
pub fn run(args: &RecoverArgs) -> Result<(), RecoverError> {
    preserve_owner(&args.options.data_dir, || inspect_and_recover(args))
}

fn inspect_and_recover(args: &RecoverArgs) -> Result<(), RecoverError> {
    let dir = &args.options.data_dir;
    check_layout(dir)?;
    let file = store_file(dir);
    let restore = "little-raft snapshot restore URL";
    let (survivor, archive) = args.options.inspect(dir, restore, |id| format!("{id:x}"))?;
    let has_store = file.try_exists().map_err(|source| DirError::Io {
        path: dir.into(),
        source,
    })?;
    let salvage = if args.salvage && has_store {
        Some(Salvage::open(&file)?)
    } else {
        None
    };
    for (revision, key) in salvage.iter().flat_map(|salvage| &salvage.corrupt) {
        writeln!(
            io::stdout(),
            "corrupt record: key \"{}\" at revision {}",
            key.escape_ascii(),
            revision.main
        )?;
    }
    if !args.options.accept_data_loss {
        return Ok(print_consequences(&survivor, args)?);
    }
    let bump = args.bump.bump_revision;
    let recover_with =
        |store: &Store, store_revision| recover(dir, archive.as_ref(), bump, store, store_revision);
    // The store stays open, and therefore locked, until the recovery is complete.
    let recovered = if let Some(salvage) = salvage {
        // Remove the records last, so that a crash cannot leave an incomplete store in the old
        // cluster.
        let checkpoint = &salvage.checkpoint;
        let store = empty_store_at(checkpoint.position)?;
        let recovered = recover_with(&store, checkpoint.revision.unsigned_abs())?;
        salvage.finish()?;
        recovered
    } else if has_store {
        let store = Store::open(&file)?;
        recover_with(&store, store.revision())?
    } else {
        recover_with(&empty_store_at(LogId::default())?, 0)?
    };
    Ok(io::stdout().write_all(success_message(&recovered, dir).as_bytes())?)
}

/// Returns a substitute for a store that cannot be opened, because a recovery only compares the
/// store's position with the log.
fn empty_store_at(position: LogId) -> io::Result<Store> {
    let mut store = Store::in_memory()?;
    store.commit(position, &LibraryState::default())?;
    store.flush()?;
    Ok(store)
}

/// Recovers the cluster. The revision is passed separately, because `store` may be a substitute.
fn recover(
    dir: &Path,
    archive: Option<&Archive>,
    mut bump: u64,
    store: &Store,
    store_revision: u64,
) -> Result<Recovered, CommonError> {
    let _spinner = progress::busy("recovering");
    let mut recovery = Recovery::accept_data_loss().machine(store);
    if let Some(archive) = archive {
        let Branch { id, revision } = archive.create_timeline(store_revision, bump)?;
        recovery = recovery.cluster_id(id.0);
        bump = revision - store_revision;
    }
    let recovery = recovery.first_command(bump::raise(bump));
    Ok(recover_cluster(dir, &recovery)?)
}

fn print_consequences(survivor: &Survivor, args: &RecoverArgs) -> io::Result<()> {
    let amount = args.bump.bump_revision;
    let mut flags = String::new();
    if args.salvage {
        flags += " --salvage";
    }
    if amount != bump::BUMP {
        flags += &format!(" --bump-revision {amount}");
    }
    let extra = format!(
        "- revisions are bumped by {amount}, above any that other members may have served; earlier \
         revisions are marked compacted\n"
    );
    let command = "little-raft recover";
    args.options
        .print_consequences(survivor, command, &flags, &extra)
}

fn success_message(recovered: &Recovered, dir: &Path) -> String {
    format!(
        "recovered: {:x} is the only member of cluster {:x} now, and has kept its entire log\n\
         Start it with its previous flags; the recorded membership overrides --initial-cluster:\n  \
           little-raft serve --data-dir {} ...\n\
         Then add members one at a time, each with an empty data directory:\n  \
           little-raft member add NAME --peer-urls=http://HOST:PORT\n",
        recovered.member.id,
        recovered.cluster,
        dir.display(),
    )
}
