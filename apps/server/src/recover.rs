//! Quorum-loss recovery: makes one surviving member the only member of a new cluster.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use apps_common::recover::{compare_with_archive, describe_consequences, describe_survivor};
use clap::Args;
use littleraft::raw::{DurableStateMachine, LogId};
use littleraft_archive::args::KeyArgs;
use littleraft_archive::{ArchiveError, Branch, Staging};
use littleraft_cli::progress;
use littleraft_tools::preserve_owner;
use littleraft_tools::recover::{Recovered, Recovery, Survivor, inspect_cluster, recover_cluster};

use crate::backup::bump::{self, Bump};
use crate::data_dir::{log_dir, store_file};
use crate::store::{Salvage, Store, StoreError};

/// Recover a cluster from one surviving member. Without --accept-data-loss, only print what would
/// happen.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// Data directory of a stopped member, as passed to `serve`.
    #[arg(long)]
    pub data_dir: PathBuf,
    /// Perform the recovery. Entries that were stored only on the other members are lost, and those
    /// members cannot rejoin.
    #[arg(long)]
    pub accept_data_loss: bool,
    /// List the corrupt records in the store, and remove them in the recovery. A key whose newest
    /// record is removed reverts to an earlier state or disappears.
    #[arg(long)]
    pub salvage: bool,
    /// The revision bump.
    #[command(flatten)]
    pub bump: Bump,
    /// URL of the cluster's archive, if any. It is compared with this member, and revisions are
    /// bumped above those of all archived timelines.
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
    pub archive_url: Option<String>,
    /// The archive's encryption key.
    #[command(flatten)]
    pub key: KeyArgs,
}

/// An error from quorum-loss recovery.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The member cannot be recovered.
    #[error(transparent)]
    Cluster(#[from] littleraft_tools::RecoverError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The archive cannot be used.
    #[error("{0}; nothing was changed; to recover without the archive, omit --archive-url")]
    Archive(#[from] ArchiveError),
    /// The data directory is unusable, or the output cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl RecoverError {
    /// Returns the exit code: 3 for corrupt data and 1 otherwise.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Cluster(littleraft_tools::RecoverError::Corrupt(_))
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
    preserve_owner(&args.data_dir, || inspect_and_recover(args))
}

fn inspect_and_recover(args: &RecoverArgs) -> Result<(), RecoverError> {
    // Validate the URL first, because it is printed below and must not contain a password.
    let archive = args.archive_url.as_ref().map(|url| args.key.open(url));
    let archive = archive.transpose()?;
    Staging::new(&args.data_dir).finish()?;
    let log = log_dir(&args.data_dir);
    let survivor = inspect_cluster(&log)?;
    let mut out = io::stdout().lock();
    out.write_all(describe_survivor(&survivor, &args.data_dir).as_bytes())?;
    let restore = "little-raft snapshot restore URL";
    out.write_all(compare_with_archive(&survivor, archive.as_ref(), restore)?.as_bytes())?;
    let replica = survivor.replica;
    if survivor.membership.is_witness(replica) {
        return Err(littleraft_tools::RecoverError::Witness { replica, dir: log }.into());
    }
    let file = store_file(&args.data_dir);
    let salvage = (args.salvage && file.exists())
        .then(|| Salvage::open(&file))
        .transpose()?;
    for (revision, key) in salvage.iter().flat_map(|it| &it.corrupt) {
        writeln!(
            out,
            "corrupt record: key \"{}\" at revision {}",
            key.escape_ascii(),
            revision.main
        )?;
    }
    if !args.accept_data_loss {
        out.write_all(consequences(&survivor, args).as_bytes())?;
        return Ok(());
    }
    // The store stays open, and therefore locked, until the recovery is complete.
    let recovered = if let Some(salvage) = salvage {
        // Remove the records last, so that a crash cannot leave an incomplete store in the old cluster.
        let recovered = recover(
            args,
            &log,
            salvage.point.position,
            salvage.point.revision.unsigned_abs(),
        )?;
        salvage.finish()?;
        recovered
    } else if file.exists() {
        let store = Store::open(&file)?;
        recover(args, &log, store.last_persisted().0, store.revision())?
    } else {
        recover(args, &log, LogId::default(), 0)?
    };
    out.write_all(done(&recovered, &args.data_dir).as_bytes())?;
    Ok(())
}

/// Recovers the cluster, given the store's position and its `own` revision.
fn recover(args: &RecoverArgs, log: &Path, at: LogId, own: u64) -> Result<Recovered, RecoverError> {
    let _sign = progress::busy("recovering");
    let (mut recovery, mut bump) = (
        Recovery::accept_data_loss().machine_at(at),
        args.bump.bump_revision,
    );
    if let Some(url) = &args.archive_url {
        let Branch { id, revision } = args.key.open(url)?.create_timeline(own, bump)?;
        (recovery, bump) = (recovery.cluster_id(id.0), revision - own);
    }
    Ok(recover_cluster(
        log,
        &recovery.first_command(bump::raise(bump)),
    )?)
}

fn consequences(survivor: &Survivor, args: &RecoverArgs) -> String {
    let dir = args.data_dir.display();
    let flags = further_flags(args);
    let command = format!("little-raft recover --data-dir {dir}{flags}");
    let bump = format!(
        "- revisions are bumped by {}, above any that other members may have served; earlier \
         revisions are marked compacted\n",
        args.bump.bump_revision
    );
    describe_consequences(survivor, &command, &bump)
}

/// Returns the optional flags that were set, so that the printed command can be copied as is.
fn further_flags(args: &RecoverArgs) -> String {
    let bump = Some(args.bump.bump_revision).filter(|amount| *amount != bump::BUMP);
    let key_file = args.key.archive_key_file.as_ref();
    let flags = [
        args.salvage.then(|| " --salvage".to_owned()),
        bump.map(|amount| format!(" --bump-revision {amount}")),
        args.archive_url
            .as_ref()
            .map(|url| format!(" --archive-url {url}")),
        key_file.map(|path| format!(" --archive-key-file {}", path.display())),
    ];
    flags.into_iter().flatten().collect()
}

fn done(recovered: &Recovered, dir: &Path) -> String {
    format!(
        "recovered: {} is the only member of cluster {:x} now, and has kept its entire log\n\
         Start it with its previous flags; the recorded membership overrides --initial-cluster:\n  \
           little-raft serve --data-dir {} ...\n\
         Then add members one at a time, each with an empty data directory:\n  \
           little-raft member add NAME --peer-urls=http://HOST:PORT\n",
        recovered.member.id,
        recovered.cluster,
        dir.display(),
    )
}
