//! Quorum-loss recovery: makes one surviving member the only member of a new cluster.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId};
use littleraft_admin::cli::{Staging, describe_consequences, describe_survivor};
use littleraft_admin::offline::{
    Recovered, Recovery, Survivor, check_recovery, inspect_cluster, preserve_owner, recover_cluster,
};
use littleraft_cli::progress;
use littleraft_input::quote;

use crate::backup::bump::{self, Bump};
use crate::data_dir::{DirError, check_layout, store_file};
use crate::store::{Salvage, Store, StoreError};

/// Recover a cluster from one surviving member. Without --accept-data-loss, only print what would
/// happen.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// Data directory of a stopped member, as passed to `serve`
    #[arg(long)]
    pub data_dir: PathBuf,
    /// Perform the recovery instead of describing it. Entries that were stored only on the other
    /// members are lost, and those members cannot rejoin
    #[arg(long)]
    pub accept_data_loss: bool,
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
    /// The cluster cannot be recovered from this member.
    #[error(transparent)]
    Cluster(#[from] littleraft_admin::offline::Error),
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
            Self::Cluster(error) if error.is_corrupt() => ExitCode::from(3),
            Self::Store(StoreError::Corrupt { .. }) => ExitCode::from(3),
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
    preserve_owner(&args.data_dir, || inspect_and_recover(args))
}

fn inspect_and_recover(args: &RecoverArgs) -> Result<(), RecoverError> {
    let dir = &args.data_dir;
    check_layout(dir)?;
    let file = store_file(dir);
    let survivor = inspect(dir)?;
    let has_store =
        file.try_exists().map_err(|source| DirError::Io { path: dir.into(), source })?;
    let salvage = if args.salvage && has_store { Some(Salvage::open(&file)?) } else { None };
    for (revision, key) in salvage.iter().flat_map(|salvage| &salvage.corrupt) {
        writeln!(
            io::stdout(),
            "corrupt record: key \"{}\" at revision {}",
            key.escape_ascii(),
            revision.main
        )?;
    }
    if !args.accept_data_loss {
        return Ok(print_consequences(&survivor, args)?);
    }
    let bump = args.bump.bump_revision;
    // The store stays open, and therefore locked, until the recovery is complete.
    let recovered = if let Some(salvage) = salvage {
        // Remove the records last, so that a crash cannot leave an incomplete store in the old
        // cluster.
        let recovered = recover(dir, bump, &empty_store_at(salvage.checkpoint.position)?)?;
        salvage.finish()?;
        recovered
    } else if has_store {
        recover(dir, bump, &Store::open(&file)?)?
    } else {
        recover(dir, bump, &empty_store_at(LogId::default())?)?
    };
    Ok(io::stdout().write_all(success_message(&recovered, dir).as_bytes())?)
}

/// Prints and returns the state of the member in `dir`, which must not be a witness.
fn inspect(dir: &Path) -> Result<Survivor, RecoverError> {
    Staging::new(dir).finish()?;
    let survivor = inspect_cluster(dir)?;
    let description = describe_survivor(&survivor, dir, |id| format!("{id:x}"));
    io::stdout().write_all(description.as_bytes())?;
    if survivor.membership.member(survivor.replica).is_some_and(|own| own.is_witness) {
        // This fails with the reason why a witness cannot be recovered.
        check_recovery(dir, &Recovery::accept_data_loss())?;
    }
    Ok(survivor)
}

/// Returns a substitute for a store that cannot be opened, because a recovery only compares the
/// store's position with the log.
fn empty_store_at(position: LogId) -> io::Result<Store> {
    let mut store = Store::in_memory()?;
    store.commit(position, &LibraryState::default())?;
    store.flush()?;
    Ok(store)
}

fn recover(dir: &Path, bump: u64, store: &Store) -> Result<Recovered, RecoverError> {
    let _spinner = progress::busy("recovering");
    let recovery = Recovery::accept_data_loss().machine(store).first_command(bump::raise(bump));
    Ok(recover_cluster(dir, &recovery)?)
}

fn print_consequences(survivor: &Survivor, args: &RecoverArgs) -> io::Result<()> {
    let amount = args.bump.bump_revision;
    let mut command = format!("little-raft recover --data-dir {}", quote(args.data_dir.display()));
    if args.salvage {
        command += " --salvage";
    }
    if amount != bump::BUMP {
        command += &format!(" --bump-revision {amount}");
    }
    let extra = format!(
        "- revisions are bumped by {amount}, above any that other members may have served; earlier \
         revisions are marked compacted\n"
    );
    io::stdout().write_all(describe_consequences(survivor, &command, &extra).as_bytes())
}

fn success_message(recovered: &Recovered, dir: &Path) -> String {
    format!(
        "recovered: {:x} is the only member of cluster {:x} now, and has kept its entire log\n\
         Start it with its previous flags; the recorded membership overrides --initial-cluster:\n  \
           little-raft serve --data-dir {} ...\n\
         Then add members one at a time, each with an empty data directory:\n  \
           little-raft member add NAME --peer-urls=http://HOST:PORT\n",
        recovered.survivor.replica,
        recovered.cluster,
        quote(dir.display()),
    )
}
