//! Commands that inspect an archive. They do not need a running server.

use std::time::SystemTime;

use apps_common::ReplayError;
use clap::{Args, Subcommand};
use littleraft_archive::args::KeyArgs;
use littleraft_archive::{TimelineId, time};
use littleraft_cli::client::{ClientError, Connection, GetArgs, print_range};

use super::command::print;
use super::point_in_time::{describe, replay, scratch_dir};
use super::{PointInTimeArgs, SnapshotError, deletions};
use crate::status::rejected;

/// The subcommands of `archive`.
#[derive(Clone, Debug, Subcommand)]
pub enum ArchiveCommand {
    /// The subcommands that the apps also have.
    #[command(flatten)]
    Common(apps_common::ArchiveCommand),
    /// List the largest recent deletions and the revision that precedes each deletion. Deletions in
    /// quick succession are listed together.
    Deletions {
        /// Start time in UTC, such as '2026-12-20 03:00'. All writes since then are replayed.
        #[arg(long, value_name = "TIME", default_value = "1h ago", value_parser = time::parse)]
        since: SystemTime,
        /// Timeline to search; required if more than one timeline matches.
        #[arg(long, value_name = "ID")]
        from_timeline: Option<TimelineId>,
        /// The archive.
        #[command(flatten)]
        archive: UrlArgs,
        /// The archive's encryption key.
        #[command(flatten)]
        key: KeyArgs,
    },
    /// Read keys at a point in time without restoring the archive.
    Get {
        /// The keys.
        #[command(flatten)]
        keys: GetArgs,
        /// The archive.
        #[command(flatten)]
        archive: UrlArgs,
        /// The point in time.
        #[command(flatten)]
        point_in_time: PointInTimeArgs,
    },
}

/// The `--archive-url` flag.
#[derive(Args, Clone, Debug)]
pub struct UrlArgs {
    /// Archive URL, as passed to `serve`.
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
    archive_url: String,
}

/// Runs an `archive` subcommand.
///
/// # Errors
///
/// Returns an error if the command fails.
pub fn inspect(connection: &Connection, command: ArchiveCommand) -> Result<(), SnapshotError> {
    apps_common::init_logging();
    match command {
        ArchiveCommand::Common(command) => print(&command.report().map_err(ReplayError::from)?),
        ArchiveCommand::Deletions {
            since,
            from_timeline,
            archive,
            key,
        } => {
            let mut archive = key.open(&archive.archive_url).map_err(ReplayError::from)?;
            if let Some(timeline) = from_timeline {
                archive = archive.in_timeline(timeline);
            }
            print(&deletions::list(archive, since)?)
        }
        ArchiveCommand::Get {
            keys,
            archive,
            mut point_in_time,
        } => {
            let request = keys.request()?;
            // Treat `--rev` like `--revision`, as users of `get --rev` would expect.
            if request.revision > 0 && !point_in_time.point_in_time.has_time() {
                point_in_time.revision = point_in_time
                    .revision
                    .or(Some(request.revision.unsigned_abs()));
            }
            let archive = point_in_time.point_in_time.open(&archive.archive_url);
            let archive = archive.map_err(ReplayError::from)?;
            let scratch = scratch_dir()?;
            let store = replay(&archive, point_in_time.target(), scratch.path())?;
            let read = store.past.machine().reader().range(&request);
            let (result, revision) =
                read.map_err(|rejection| ClientError::from(rejected(rejection)))?;
            eprintln!("{}", describe(&store));
            Ok(print_range(connection, &keys, &result.response(revision))?)
        }
    }
}
