//! The `archive` subcommand, which needs no running replica.

use std::error::Error;
use std::io::{Write, stdout};

use little_raft_archive::args::KeyArgs;

use crate::replay::Restorable;

/// The subcommands of `archive`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum ArchiveCommand {
    /// Create the marker that --archive-restore-if-empty requires. Run it once per cluster
    Init(Location),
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
    /// Initializes, lists or verifies the archive of the app `M`.
    ///
    /// # Errors
    /// Returns an error if the archive cannot be read or fails verification.
    pub fn run<M: Restorable>(&self) -> Result<(), Box<dyn Error>> {
        crate::init_logging();
        let (Self::Init(location) | Self::List(location) | Self::Verify(location)) = self;
        let archive = location.key.open(&location.archive_url)?;
        let report = match self {
            Self::Init(_) => {
                archive.initialize(M::CLUSTER_NAME)?;
                "the archive is initialized\n".into()
            }
            Self::List(_) => archive.contents()?.to_string(),
            Self::Verify(_) => format!("{}no object is missing or corrupt\n", archive.verify()?),
        };
        Ok(write!(stdout(), "{report}")?)
    }
}
