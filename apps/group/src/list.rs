//! The command that looks into an archive. It changes nothing, and needs no replica.

use std::error::Error;
use std::io::{Write, stdout};

use little_raft_archive::args::KeyArgs;

/// The subcommands of `archive`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum ArchiveCommand {
    /// Lists the histories of an archive, and the moments that can be restored
    List {
        /// The archive, as given to `serve`
        #[arg(long)]
        archive_url: String,
        /// Its key
        #[command(flatten)]
        key: KeyArgs,
    },
}

impl ArchiveCommand {
    /// Prints the list.
    ///
    /// # Errors
    /// If the archive can't be read.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        crate::show_warnings();
        let Self::List { archive_url, key } = self;
        let contents = key.open(archive_url)?.contents()?;
        Ok(write!(stdout(), "{contents}")?)
    }
}
