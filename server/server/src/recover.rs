//! Recovery of a cluster that has lost its majority for good: one survivor becomes the only member of a new cluster.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use little_raft::cluster::Member;
use little_raft::raw::{DurableStateMachine, Position};
use little_raft_archive::args::KeyArgs;
use little_raft_archive::{ArchiveError, Branch};
use little_raft_cli::progress;
use little_raft_tools::recover::{Recovered, Recovery, Survivor, inspect_group, recover_group};

use crate::backup::bump::{self, Bump};
use crate::data_dir::{log_dir, store_file};
use crate::store::{Store, StoreError};

/// Recover a cluster from one survivor. Without --accept-data-loss, only print what would happen.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// Data directory of one stopped replica, as given to `serve`.
    #[arg(long)]
    pub data_dir: PathBuf,
    /// Recover the cluster: entries that only the lost members had are lost, and those members can't come back.
    #[arg(long)]
    pub accept_data_loss: bool,
    /// The number by which revisions rise.
    #[command(flatten)]
    pub bump: Bump,
    /// The cluster's archive, if it has one. Revisions then rise above those of all its histories.
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
    pub archive_url: Option<String>,
    /// The key of that archive.
    #[command(flatten)]
    pub key: KeyArgs,
}

/// The error that prevented a recovery.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The replica can't be recovered.
    #[error(transparent)]
    Group(#[from] little_raft_tools::RecoverError),
    /// Its store can't be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The archive can't be used.
    #[error("{0}; nothing was changed, and `recover` also works without an archive")]
    Archive(#[from] ArchiveError),
    /// The output can't be written.
    #[error("can't print: {0}")]
    Print(#[from] io::Error),
}

impl RecoverError {
    /// Returns 3 for damaged data, else 1.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Group(little_raft_tools::RecoverError::Damaged(_))
            | Self::Store(StoreError::Damaged { .. }) => ExitCode::from(3),
            _ => ExitCode::from(1),
        }
    }
}

/// Prints what the replica has and what may be lost. With `accept_data_loss` it also recovers the cluster.
///
/// # Errors
/// If the cluster can't be recovered from this replica.
pub fn run(args: &RecoverArgs) -> Result<(), RecoverError> {
    // The URL is printed below, so it must not contain a password.
    if let Some(url) = &args.archive_url {
        args.key.open(url)?;
    }
    let log = log_dir(&args.data_dir);
    let survivor = inspect_group(&log)?;
    let mut out = io::stdout().lock();
    out.write_all(remembered(&survivor, &args.data_dir).as_bytes())?;
    let replica = survivor.replica;
    if survivor.membership.is_witness(replica) {
        return Err(little_raft_tools::RecoverError::Witness { replica, dir: log }.into());
    }
    if !args.accept_data_loss {
        out.write_all(consequences(&survivor, args).as_bytes())?;
        return Ok(());
    }
    let recovered = recover(args, &log)?;
    out.write_all(done(&recovered, &args.data_dir).as_bytes())?;
    Ok(())
}

/// Recovers the cluster. The store stays open, and so locked, until that is done.
fn recover(args: &RecoverArgs, log: &Path) -> Result<Recovered, RecoverError> {
    let file = store_file(&args.data_dir);
    // `Store::open` would create a missing file. A replica without a store applies its log from the beginning.
    let store = file.exists().then(|| Store::open(&file)).transpose()?;
    let durable = store.as_ref().map(DurableStateMachine::durable);
    let at = durable.map_or(Position::default(), |(position, _)| position);
    let _sign = progress::busy("recovering");
    let (mut recovery, mut bump) = (
        Recovery::accept_data_loss().machine_at(at),
        args.bump.bump_revision,
    );
    if let Some(url) = &args.archive_url {
        let own = store.as_ref().map_or(0, Store::revision);
        let Branch { id, revision } = args.key.open(url)?.open_history(own, bump)?;
        (recovery, bump) = (recovery.cluster_id(id.0), revision - own);
    }
    Ok(recover_group(
        log,
        &recovery.first_command(bump::raise(bump)),
    )?)
}

fn remembered(survivor: &Survivor, dir: &Path) -> String {
    let Survivor {
        replica,
        cluster,
        term,
        last,
        committed,
        ..
    } = survivor;
    let snapshot = survivor.snapshot.map(place);
    let snapshot = snapshot.unwrap_or_else(|| "none".into());
    let torn = match survivor.is_torn {
        true => "; behind it an unfinished write, which was never acknowledged",
        false => "",
    };
    let unfinished = match survivor.is_unfinished {
        true => "  recovery:   begun, and cut short by a crash; the next start does the rest\n",
        false => "",
    };
    let members = survivor.membership.members.iter();
    let members: Vec<String> = members.map(|entry| member(entry, survivor)).collect();
    format!(
        "replica {replica} in {}, of cluster {cluster:x}\n\
        {unfinished}  \
           log:        ends at {}{torn}; the newest term seen is {term}\n  \
           committed:  up to index {committed} as far as it knows\n  \
           snapshot:   {snapshot}\n  \
           members:    {}\n",
        dir.display(),
        place(*last),
        members.join("\n              "),
    )
}

fn place(position: Position) -> String {
    format!("index {} of term {}", position.index, position.term)
}

fn member(member: &Member, survivor: &Survivor) -> String {
    let own = match (member.id == survivor.replica, member.witness) {
        (true, _) => " (this one)",
        (false, true) => " (a witness)",
        (false, false) => "",
    };
    format!("{} http://{}{own}", member.id, member.address)
}

fn consequences(survivor: &Survivor, args: &RecoverArgs) -> String {
    let (last, dir) = (survivor.last, args.data_dir.display());
    let unsure = match last.index - survivor.committed {
        0 => String::new(),
        1 => format!(
            "- entry {} may never have been committed, and counts from then on\n",
            last.index
        ),
        _ => format!(
            "- entries {} to {} may never have been committed, and count from then on\n",
            survivor.committed + 1,
            last.index
        ),
    };
    let flags = further_flags(args);
    format!(
        "little-raft recover --data-dir {dir}{flags} --accept-data-loss makes it the only member of a new cluster:\n\
         - what the others have beyond {} is lost, also if it was acknowledged\n\
         {unsure}\
         - revisions rise by {}, above all that the others may have shown; those of before count as compacted\n\
         - the others can't come back: stop them for good, and move their data directories aside before you add them anew\n\
         Of several survivors recover only one: that whose log ends in the highest term, and of those at the highest index.\n\
         Nothing was changed yet.\n",
        place(last),
        args.bump.bump_revision,
    )
}

/// Returns the flags that were given besides, so that the printed command can be copied.
fn further_flags(args: &RecoverArgs) -> String {
    let bump = Some(args.bump.bump_revision).filter(|amount| *amount != bump::BUMP);
    let key_file = args.key.archive_key_file.as_ref();
    let flags = [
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
        "recovered: {} is the only member of cluster {:x} now, with all that its log holds\n\
         Start it with the flags it had; an --initial-cluster of before is taken, and the recorded member counts:\n  \
           little-raft serve --data-dir {} ...\n\
         Then add members one by one, each with an empty data directory:\n  \
           little-raft member add NAME --peer-urls=http://HOST:PORT\n",
        recovered.member.id,
        recovered.cluster,
        dir.display(),
    )
}
