//! The flags and the read-only steps of quorum-loss recovery, which makes one surviving replica the
//! only member of a new cluster.

mod report;

use std::io::{self, Write, stdout};
use std::path::{Path, PathBuf};

use littleraft::membership::ReplicaId;
use littleraft_admin::cli::Staging;
use littleraft_admin::cli::recover::{describe_consequences, describe_survivor};
use littleraft_archive::args::KeyArgs;
use littleraft_archive::{Archive, ArchiveError};
use littleraft_tools::recover::{Survivor, inspect_cluster};

use self::report::compare_with_archive;

/// The options of the `recover` subcommand.
#[derive(clap::Args, Clone, Debug)]
pub struct RecoverOptions {
    /// Data directory of a stopped member, as passed to `serve`
    #[arg(long)]
    pub data_dir: PathBuf,
    /// Perform the recovery instead of describing it. Entries that were stored only on the other
    /// members are lost, and those members cannot rejoin
    #[arg(long)]
    pub accept_data_loss: bool,
    /// URL of the cluster's archive, if any, to compare it with this member
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
    archive_url: Option<String>,
    /// Encryption key of the archive
    #[command(flatten)]
    key: KeyArgs,
}

/// An error from quorum-loss recovery.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The cluster cannot be recovered from this replica.
    #[error(transparent)]
    Cluster(#[from] littleraft_tools::RecoverError),
    /// The archive cannot be used.
    #[error("{0}; nothing was changed; to recover without the archive, omit --archive-url")]
    Archive(#[from] ArchiveError),
    /// The data directory is unusable, or the output cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl RecoverOptions {
    /// Prints the state of the replica whose log is in `log_dir`, compares it with the archive, and
    /// returns both. `restore` is the command that restores an archive, and `format_id` displays an
    /// id as the other commands of the binary expect it.
    ///
    /// # Errors
    /// Returns an error if the log or the archive is unreadable, or the replica is a witness.
    pub fn inspect(
        &self,
        log_dir: &Path,
        restore: &str,
        format_id: fn(ReplicaId) -> String,
    ) -> Result<(Survivor, Option<Archive>), RecoverError> {
        // Validate the URL first, because it is printed later and must not contain a password.
        let archive = self.archive_url.as_ref().map(|url| self.key.open(url));
        let archive = archive.transpose()?;
        Staging::new(&self.data_dir).finish()?;
        let survivor = inspect_cluster(log_dir)?;
        stdout().write_all(describe_survivor(&survivor, &self.data_dir, format_id).as_bytes())?;
        let comparison = compare_with_archive(&survivor, archive.as_ref(), restore)?;
        stdout().write_all(comparison.as_bytes())?;
        if survivor.membership.is_witness(survivor.replica) {
            let replica = survivor.replica;
            let dir = log_dir.into();
            return Err(littleraft_tools::RecoverError::Witness { replica, dir }.into());
        }
        Ok((survivor, archive))
    }

    /// Prints the complete `command` that performs the recovery, and its consequences. Each of the
    /// additional `flags` starts with a space, and each list item in `consequences` ends with a
    /// newline.
    ///
    /// # Errors
    /// Returns an error if the output cannot be written.
    pub fn print_consequences(
        &self,
        survivor: &Survivor,
        command: &str,
        flags: &str,
        consequences: &str,
    ) -> io::Result<()> {
        let mut command = format!("{command} --data-dir {}{flags}", self.data_dir.display());
        if let Some(url) = &self.archive_url {
            command += &format!(" --archive-url {url}");
        }
        if let Some(file) = &self.key.archive_key_file {
            command += &format!(" --archive-key-file {}", file.display());
        }
        stdout().write_all(describe_consequences(survivor, &command, consequences).as_bytes())
    }
}
