//! The `archive` subcommand, which needs no running replica.

use std::error::Error;
use std::io::{Write, stdout};

use littleraft_archive::ArchiveError;
use littleraft_archive::args::KeyArgs;

/// The subcommands of `archive`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum ArchiveCommand {
    /// List the timelines in an archive and the points in time that can be restored
    List(Location),
    /// Download a whole archive, and check that no object is missing or corrupt
    Verify(Location),
}

/// The arguments that identify an archive.
#[derive(clap::Args, Clone, Debug)]
pub struct Location {
    /// URL of the archive, as passed to `serve`
    #[arg(required_unless_present = "archive_url")]
    url: Option<String>,
    /// URL of the archive, as an alternative to the positional argument
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_URL")]
    archive_url: Option<String>,
    /// Encryption key of the archive
    #[command(flatten)]
    key: KeyArgs,
}

impl ArchiveCommand {
    /// Prints the [report](Self::report).
    ///
    /// # Errors
    /// Returns an error if the archive cannot be read or fails verification.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        crate::init_logging();
        Ok(write!(stdout(), "{}", self.report()?)?)
    }

    /// Lists or verifies the archive, and returns the output.
    ///
    /// # Errors
    /// Returns an error if the archive cannot be read or fails verification.
    pub fn report(&self) -> Result<String, ArchiveError> {
        let (Self::List(location) | Self::Verify(location)) = self;
        let url = location.url.as_ref().or(location.archive_url.as_ref());
        let url = url.expect("clap should require one of the two arguments");
        let archive = location.key.open(url)?;
        Ok(match self {
            Self::List(_) => archive.contents()?.to_string(),
            Self::Verify(_) => format!("{}no object is missing or corrupt\n", archive.verify()?),
        })
    }
}
