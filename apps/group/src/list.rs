//! The `archive` subcommand, which is read-only and needs no running replica.

use std::error::Error;
use std::io::{Write, stdout};

use little_raft_archive::args::KeyArgs;

/// The subcommands of `archive`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum ArchiveCommand {
    /// List the timelines in an archive and the points in time that can be restored
    List {
        /// URL of the archive, as passed to `serve`
        #[arg(long)]
        archive_url: String,
        /// Encryption key of the archive
        #[command(flatten)]
        key: KeyArgs,
    },
}

impl ArchiveCommand {
    /// Prints the contents of the archive.
    ///
    /// # Errors
    /// Returns an error if the archive cannot be read.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        crate::init_logging();
        let Self::List { archive_url, key } = self;
        let contents = key.open(archive_url)?.contents()?;
        Ok(write!(stdout(), "{contents}")?)
    }
}
