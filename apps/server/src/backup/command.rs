//! The commands that save, verify and restore backups.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use apps_common::{ReplayError, RestoreMode};
use clap::{Args, Subcommand, ValueEnum};
use littleraft_cli::client::{ClientError, Connection, print_row, receive_backup, size};
use serde_json::json;

use super::{
    Backup, BackupArgs, BackupSummary, DataOrigin, RestoreArgs, RestoreError, RestoredMember,
    restore,
};
use crate::data_dir;

/// The subcommands of `snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save a backup from a running member.
    Save(SaveArgs),
    /// Verify a backup and print a summary.
    Status(BackupArgs),
    /// Create a data directory from a backup, an archive or an etcd snapshot. Run it on the host of
    /// each member of the new cluster.
    Restore(Box<RestoreArgs>),
}

/// The arguments of `snapshot save`.
#[derive(Args, Clone, Debug)]
pub struct SaveArgs {
    /// Backup file to create.
    file: PathBuf,
    /// Backup file format. little-raft can restore both formats
    #[arg(long, value_enum, default_value_t)]
    format: BackupFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, ValueEnum)]
enum BackupFormat {
    #[default]
    LittleRaft,
    Etcd,
}

/// An error from a `snapshot` or `archive` command.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// No server sent a backup, or the output cannot be written.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The backup file cannot be written or read.
    #[error("{}: {source}", path.display())]
    File {
        /// The backup file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The restore failed.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The archive cannot be read.
    #[error(transparent)]
    Past(#[from] ReplayError),
}

impl SnapshotError {
    /// Returns the exit code: 2 for a usage error, 3 for a corrupt backup, and 1 otherwise.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Client(error) => error.exit_code(),
            Self::Restore(RestoreError::Config(_) | RestoreError::NoArchive(_)) => {
                ExitCode::from(2)
            }
            Self::File { source, .. } | Self::Restore(RestoreError::File { source, .. })
                if source.kind() == io::ErrorKind::InvalidData =>
            {
                ExitCode::from(3)
            }
            _ => ExitCode::from(1),
        }
    }
}

/// Runs a `snapshot` subcommand.
///
/// # Errors
///
/// Returns an error if the command fails.
pub fn run(connection: &Connection, command: SnapshotCommand) -> Result<(), SnapshotError> {
    apps_common::init_logging();
    match command {
        SnapshotCommand::Save(args) => {
            save(connection, &args)?;
            print(&format!("Snapshot saved at {}\n", args.file.display()))
        }
        SnapshotCommand::Status(args) => {
            let backup = Backup::open(&args).map_err(|error| file_error(&args.file, error))?;
            print_content(connection, &backup.content)
        }
        SnapshotCommand::Restore(args) if args.mode.access.dry_run => print(&format!(
            "can be restored: {}; nothing was changed\n",
            super::check(&args)?
        )),
        SnapshotCommand::Restore(args) => print(&success_message(&restore(&args)?, &args.mode)),
    }
}

/// Saves a backup. The file is written under a temporary name and renamed once it is complete and
/// verified.
fn save(connection: &Connection, args: &SaveArgs) -> Result<(), SnapshotError> {
    let mut name = args.file.as_os_str().to_owned();
    name.push(".part");
    let partial = PathBuf::from(name);
    let mut out =
        data_dir::create_private_file(&partial).map_err(|error| file_error(&partial, error))?;
    let received = receive_backup(connection, |chunk| {
        out.write_all(&chunk)
            .map_err(|error| file_error(&partial, error))
    });
    let finish = || {
        out.sync_all()?;
        let backup = check(&partial)?;
        if args.format == BackupFormat::Etcd && !backup.is_etcd_format() {
            convert(backup, &partial)?;
        }
        data_dir::rename(&partial, &args.file)
    };
    let saved = received.and_then(|()| finish().map_err(|error| file_error(&args.file, error)));
    if saved.is_err() {
        // Best-effort cleanup; the original error is the one to report.
        drop(fs::remove_file(&partial));
    }
    saved
}

fn check(path: &Path) -> io::Result<Backup> {
    Backup::open(&BackupArgs {
        file: path.into(),
        skip_hash_check: false,
    })
}

/// Replaces the backup file with a copy in etcd's format. The original file stays readable through
/// its open handle.
fn convert(backup: Backup, path: &Path) -> io::Result<()> {
    let mut out = data_dir::create_private_file(path)?;
    backup.write_for_etcd(&mut out)?;
    out.sync_all()?;
    check(path).map(drop)
}

fn file_error(path: &Path, source: io::Error) -> SnapshotError {
    let path = path.into();
    SnapshotError::File { path, source }
}

fn print_content(connection: &Connection, content: &BackupSummary) -> Result<(), SnapshotError> {
    let BackupSummary { summary, bytes } = content;
    let titles = ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE"];
    let row = vec![
        format!("{:x}", summary.hash),
        summary.revision.to_string(),
        summary.records.to_string(),
        size(i64::try_from(*bytes).unwrap_or(i64::MAX)),
    ];
    let json = json!({
        "hash": summary.hash,
        "revision": summary.revision,
        "totalKey": summary.records,
        "totalSize": bytes,
    });
    Ok(print_row(connection, &titles, row, &json)?)
}

/// The note printed after restoring an etcd snapshot.
const REVISIONS_CONTINUE: &str = "Revisions and watches continue from the snapshot. This is safe \
     only if etcd has accepted no writes since the snapshot. Otherwise, remove the restored data \
     directory and restore again with --bump-revision 1000000000.\n";

fn success_message(restored: &RestoredMember, mode: &RestoreMode) -> String {
    let RestoredMember {
        id,
        cluster,
        data_dir,
        revision,
        origin,
    } = restored;
    let dir = data_dir.display();
    let same_file =
        "Restore the other members from the same file with the same flags, then start them all"
            .into();
    let (next, note) = match origin {
        DataOrigin::Backup => (same_file, ""),
        DataOrigin::Etcd => (same_file, REVISIONS_CONTINUE),
        DataOrigin::Archive {
            point_in_time,
            timeline,
        } => {
            let next = format!(
                "It contains the keys as of {point_in_time}.\n{}\n\
                 Then start all members with their previous flags",
                mode.next_step(*timeline)
            );
            (
                next,
                "Witnesses are not restored; add them again with `little-raft member add NAME \
                 --witness`.\n",
            )
        }
    };
    format!(
        "restored: {:x} of cluster {cluster:x}, in {dir}, starting at revision {revision}\n\
         {next}:\n  \
           little-raft serve --data-dir {dir} ...\n{note}",
        id.0
    )
}

pub(super) fn print(text: &str) -> Result<(), SnapshotError> {
    let printed = io::stdout().write_all(text.as_bytes());
    Ok(printed.map_err(ClientError::from)?)
}
