//! Quorum-loss recovery: makes one surviving replica the only member of a new cluster.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use littleraft::raw::LogId;
use littleraft_archive::Staging;
use littleraft_archive::args::KeyArgs;
use littleraft_tools::preserve_owner;
use littleraft_tools::recover::{Recovery, inspect_cluster, recover_cluster};

use crate::layout::STATE_DIR;
use crate::recover::{compare_with_archive, describe_consequences, describe_survivor};

/// A state machine whose cluster can be recovered from one replica.
pub trait Recoverable {
    /// Returns the durable position of the state in `dir`, or `None` for an in-memory state
    /// machine. The replica's log ends at `last_index`.
    ///
    /// # Errors
    /// Returns an error if the state is unreadable, or a new cluster cannot continue from it.
    fn durable_position(dir: &Path, last_index: u64) -> io::Result<Option<LogId>>;
}

/// The options of the `recover` subcommand.
#[derive(clap::Args, Clone, Debug)]
pub struct RecoverOptions {
    /// Data directory of a stopped replica
    #[arg(long)]
    data_dir: PathBuf,
    /// Perform the recovery instead of describing it. Entries that were stored only on the other
    /// replicas are lost, and those replicas cannot rejoin
    #[arg(long)]
    accept_data_loss: bool,
    /// URL of the cluster's archive, if any, to compare it with this replica
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
    archive_url: Option<String>,
    /// Encryption key of the archive
    #[command(flatten)]
    key: KeyArgs,
}

impl RecoverOptions {
    pub(super) fn run<M: Recoverable>(&self) -> Result<(), Box<dyn Error>> {
        preserve_owner(&self.data_dir, || self.recover::<M>())
    }

    fn recover<M: Recoverable>(&self) -> Result<(), Box<dyn Error>> {
        let dir = &self.data_dir;
        let archive = self.archive_url.as_ref().map(|url| self.key.open(url));
        let archive = archive.transpose()?;
        Staging::new(dir).finish()?;
        let survivor = inspect_cluster(dir)?;
        print!("{}", describe_survivor(&survivor, dir));
        let comparison = compare_with_archive(&survivor, archive.as_ref(), "restore URL");
        let hint = |error| format!("{error}; to recover without the archive, omit --archive-url");
        print!("{}", comparison.map_err(hint)?);
        if !self.accept_data_loss {
            let command = format!("recover --data-dir {}", dir.display());
            print!("{}", describe_consequences(&survivor, &command, ""));
            return Ok(());
        }
        let mut recovery = Recovery::accept_data_loss();
        if let Some(position) = M::durable_position(&dir.join(STATE_DIR), survivor.last.index)? {
            recovery = recovery.machine_at(position);
        }
        let recovered = recover_cluster(dir, &recovery)?;
        println!(
            "recovered: replica {} is the only member of cluster {:x}\n\
             Start it with its previous flags, and then start new replicas with --join {}.",
            recovered.member.id, recovered.cluster, recovered.member.address
        );
        Ok(())
    }
}
