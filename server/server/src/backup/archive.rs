//! The commands that look into an archive. They change nothing, and need no server.

use std::env;

use clap::{Args, Subcommand};
use little_raft_archive::args::KeyArgs;
use little_raft_cli::client::{ClientError, Connection, GetArgs, print_range};

use super::command::print;
use super::{PastArgs, PastError, SnapshotError};
use crate::status::refused;

/// The subcommands of `archive`.
#[derive(Clone, Debug, Subcommand)]
pub enum ArchiveCommand {
    /// List the histories of an archive, and the moments that can be restored.
    List {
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
    match command {
        ArchiveCommand::List { archive, key } => {
            let contents = key.open(&archive.archive_url).and_then(|it| it.contents());
            print(&contents.map_err(PastError::from)?.to_string())
        }
        ArchiveCommand::Get {
            keys,
            archive,
            moment,
        } => {
            let request = keys.request()?;
            let store = moment.replay(&archive.archive_url, None, &env::temp_dir())?;
            let read = store.past.machine().reader().range(&request);
            let (page, revision) = read.map_err(|it| ClientError::from(refused(it)))?;
            eprintln!("{}", store.describe());
            Ok(print_range(connection, &keys, &page.response(revision))?)
        }
    }
}
