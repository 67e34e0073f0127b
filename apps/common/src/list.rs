//! The `archive` subcommand, which needs no running replica.

use std::error::Error;
use std::io::{Write, stdout};

use littleraft_archive::args::KeyArgs;

/// The subcommands of `archive`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum ArchiveCommand {
    /// List the timelines in an archive and the points in time that can be restored
    List(Location),
    /// Download a whole archive, and check that no object is missing or corrupt
    Verify(Location),
}

/// The flags that identify an archive.
#[derive(clap::Args, Clone, Debug)]
pub struct Location {
    /// URL of the archive, as passed to `serve`
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
    archive_url: String,
    /// Encryption key of the archive
    #[command(flatten)]
    key: KeyArgs,
}

impl ArchiveCommand {
    /// Lists or verifies the archive.
    ///
    /// # Errors
    /// Returns an error if the archive cannot be read or fails verification.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        crate::init_logging();
        let (Self::List(location) | Self::Verify(location)) = self;
        let archive = location.key.open(&location.archive_url)?;
        let report = match self {
            Self::List(_) => archive.contents()?.to_string(),
            Self::Verify(_) => format!("{}no object is missing or corrupt\n", archive.verify()?),
        };
        Ok(write!(stdout(), "{report}")?)
    }
}
