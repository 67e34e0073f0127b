//! The commands that look into an archive. They change nothing, and need no server.

use std::env;
use std::time::SystemTime;

use clap::{Args, Subcommand};
use little_raft_archive::args::KeyArgs;
use little_raft_archive::{Archive, HistoryId, time};
use little_raft_cli::client::{ClientError, Connection, GetArgs, print_range};

use super::command::{print, show_warnings};
use super::{PastArgs, PastError, SnapshotError, deletions};
use crate::status::refused;

/// The subcommands of `archive`.
#[derive(Clone, Debug, Subcommand)]
pub enum ArchiveCommand {
    /// List the histories of an archive, and the moments that can be restored.
    List {
        /// The archive, as given to `serve`.
        #[arg(required_unless_present = "archive_url")]
        url: Option<String>,
        /// The same as a flag.
        #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
        archive_url: Option<String>,
        /// Its key.
        #[command(flatten)]
        key: KeyArgs,
    },
    /// List the largest recent deletions, each with the revision before it. Deletions in quick
    /// succession count as one.
    Deletions {
        /// Moment from which to look, like '2026-12-20 03:00' in UTC. All writes since then are replayed.
        #[arg(long, value_name = "TIME", default_value = "1h ago", value_parser = time::parse)]
        since: SystemTime,
        /// History in which to look; required if more than one could be meant.
        #[arg(long, value_name = "ID")]
        from_history: Option<HistoryId>,
        /// The archive.
        #[command(flatten)]
        archive: UrlArgs,
        /// Its key.
        #[command(flatten)]
        key: KeyArgs,
    },
    /// Get keys as they were at a moment, without restoring anything.
    Get {
        /// The keys.
        #[command(flatten)]
        keys: GetArgs,
        /// The archive.
        #[command(flatten)]
        archive: UrlArgs,
        /// The moment.
        #[command(flatten)]
        moment: PastArgs,
    },
}

/// The flag that names an archive.
#[derive(Args, Clone, Debug)]
pub struct UrlArgs {
    /// The archive, as given to `serve`.
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
    archive_url: String,
}

/// Runs one command.
///
/// # Errors
/// If the command failed; the error says why.
pub fn look(connection: &Connection, command: ArchiveCommand) -> Result<(), SnapshotError> {
    show_warnings();
    match command {
        ArchiveCommand::List {
            url,
            archive_url,
            key,
        } => {
            let url = url
                .or(archive_url)
                .expect("the command line needs one of them");
            let contents = key.open(&url).and_then(|archive| archive.contents());
            print(&contents.map_err(PastError::from)?.to_string())
        }
        ArchiveCommand::Deletions {
            since,
            from_history,
            archive,
            key,
        } => {
            let archive = key.open(&archive.archive_url).map_err(PastError::from)?;
            print(&deletions::list(
                from_history.into_iter().fold(archive, Archive::in_history),
                since,
            )?)
        }
        ArchiveCommand::Get {
            keys,
            archive,
            mut moment,
        } => {
            let request = keys.request()?;
            // Whoever knows `get --rev` means the same here.
            if request.revision > 0 && !moment.moment.has_time() {
                moment.revision = moment.revision.or(Some(request.revision.unsigned_abs()));
            }
            let archive = moment.moment.open(&archive.archive_url);
            let store =
                moment.replay(&archive.map_err(PastError::from)?, None, &env::temp_dir())?;
            let read = store.past.machine().reader().range(&request);
            let (page, revision) = read.map_err(|refusal| ClientError::from(refused(refusal)))?;
            eprintln!("{}", store.describe());
            Ok(print_range(connection, &keys, &page.response(revision))?)
        }
    }
}
