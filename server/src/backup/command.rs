//! The commands that save, verify and restore backups.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use littleraft_cli::client::{ClientError, Connection, print_row, receive_backup, size};
use littleraft_input::quote;
use serde_json::json;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use super::restore::{RestoredMember, restore};
use super::{Backup, BackupArgs, BackupSummary, RestoreArgs, RestoreError};
use crate::data_dir;

/// The subcommands of `snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save a backup from a running member.
    Save(SaveArgs),
    /// Verify a backup and print a summary.
    Status(BackupArgs),
    /// Create a data directory from a backup or an etcd snapshot. Run it on the host of each member
    /// of the new cluster.
    Restore(Box<RestoreArgs>),
}

/// The arguments of `snapshot save`.
#[derive(Args, Clone, Debug)]
pub struct SaveArgs {
    /// Backup file to create. Unless an existing backup is an earlier one of the same cluster, it
    /// is renamed to FILE.kept-N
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

/// An error from a `snapshot` command.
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
}

impl SnapshotError {
    /// Returns the exit code: 2 for a usage error, 3 for a corrupt backup, and 1 otherwise.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Client(error) => error.exit_code(),
            Self::Restore(RestoreError::Config(_)) => ExitCode::from(2),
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
    log_library_warnings();
    match command {
        SnapshotCommand::Save(args) => {
            save(connection, &args)?;
            print(&format!("Snapshot saved at {}\n", args.file.display()))
        }
        SnapshotCommand::Status(args) => {
            let backup = Backup::open(&args).map_err(|error| file_error(&args.file, error))?;
            print_content(connection, &backup.content)
        }
        SnapshotCommand::Restore(args) => {
            let restored = restore(&args)?;
            if args.dry_run {
                let revision = restored.backup_revision;
                print(&format!("can be restored: revision {revision}; nothing was changed\n"))
            } else {
                print(&success_message(&restored))
            }
        }
    }
}

/// Writes the library's warnings to standard error.
fn log_library_warnings() {
    let layer = tracing_subscriber::fmt::layer().with_writer(io::stderr);
    let layer = layer.with_ansi(false).without_time().with_target(false);
    let targets = Targets::new().with_target("littleraft", Level::WARN);
    // This fails only if the process already has a subscriber.
    let _ = tracing_subscriber::registry().with(layer).with(targets).try_init();
}

/// Saves a backup. The file is written under a temporary name and renamed once it is complete and
/// verified.
fn save(connection: &Connection, args: &SaveArgs) -> Result<(), SnapshotError> {
    // Fail before the download.
    read_previous(&args.file).map_err(|error| file_error(&args.file, error))?;
    let mut name = args.file.as_os_str().to_owned();
    name.push(".little-raft-part");
    let partial = PathBuf::from(name);
    let mut out =
        data_dir::create_private_file(&partial).map_err(|error| file_error(&partial, error))?;
    let received = receive_backup(connection, |chunk| {
        out.write_all(&chunk).map_err(|error| file_error(&partial, error))
    });
    let finish = || {
        out.sync_all()?;
        let backup = check(&partial)?;
        // A cluster that has lost all its volumes starts empty, and must not replace the only
        // backup of its data.
        if read_previous(&args.file)?.is_some_and(|previous| !backup.supersedes(&previous)) {
            keep(&args.file)?;
        }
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

/// Opens the backup that a new one would replace, if there is one. Any other file is an error.
fn read_previous(path: &Path) -> io::Result<Option<Backup>> {
    match fs::symlink_metadata(path) {
        // The rename would replace a link or a device, such as `/dev/stdout`.
        Ok(existing) if !existing.is_file() => Err(io::Error::other("not a regular file")),
        Ok(existing) if existing.len() > 0 => check(path).map(Some).map_err(|error| {
            io::Error::other(format!("not a backup ({error}); remove it, or choose another name"))
        }),
        _ => Ok(None),
    }
}

/// Moves a backup to an unused name.
fn keep(path: &Path) -> io::Result<()> {
    let mut names = (1..).map(|number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".kept-{number}"));
        PathBuf::from(name)
    });
    let kept = names.find(|name| !name.exists()).expect("names should be unlimited");
    data_dir::rename(path, &kept)?;
    let (path, kept) = (path.display(), kept.display());
    eprintln!("{path} was not an earlier backup of this cluster, so it is now {kept}");
    Ok(())
}

fn check(path: &Path) -> io::Result<Backup> {
    Backup::open(&BackupArgs { file: path.into(), skip_hash_check: false })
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

fn success_message(restored: &RestoredMember) -> String {
    let RestoredMember { id, cluster, data_dir, backup_revision, bump } = restored;
    let dir = data_dir.display();
    let revision = backup_revision.saturating_add_unsigned(bump.unwrap_or(0));
    let note = if bump.is_none() { REVISIONS_CONTINUE } else { "" };
    format!(
        "restored: {:x} of cluster {cluster:x}, in {dir}, starting at revision {revision}\n\
         Restore the other members from the same file with the same flags, then start them all:\n  \
           little-raft serve --data-dir {} ...\n{note}",
        id.0,
        quote(&dir)
    )
}

fn print(text: &str) -> Result<(), SnapshotError> {
    let printed = io::stdout().write_all(text.as_bytes());
    Ok(printed.map_err(ClientError::from)?)
}
