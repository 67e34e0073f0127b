//! The `export` subcommand, which extracts one database from an archive without a running replica.

use std::error::Error;
use std::path::{self, PathBuf};

use littleraft_admin::cli::WorkDir;
use littleraft_archive::args::RecoveryTargetArgs;

use super::ArchivedDatabase;

/// The options of the `export` subcommand.
#[derive(clap::Args)]
pub struct ExportOptions {
    /// URL of the archive, as passed to `serve`
    url: String,
    /// Name of the database
    name: String,
    /// SQLite file to create. Its directory temporarily needs space for all databases
    file: PathBuf,
    #[command(flatten)]
    recovery_target: RecoveryTargetArgs,
}

impl ExportOptions {
    /// Writes the file atomically.
    ///
    /// # Errors
    /// Returns an error if the file exists, or [`ArchivedDatabase::fetch`] fails.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        let path = path::absolute(&self.file)?;
        let name = &self.name;
        let display = self.file.display();
        let dir = path.parent().filter(|_| !path.exists());
        let dir = dir.ok_or_else(|| format!("{display} already exists; choose a new file name"))?;
        let archive = self.recovery_target.open(&self.url)?;
        apps_common::init_logging();
        let scratch = WorkDir::temporary(dir)?;
        let database = ArchivedDatabase::fetch(
            &archive,
            name,
            self.recovery_target.target(),
            scratch.path(),
        )?;
        database.file.as_file().sync_all()?;
        database.file.persist_noclobber(&path)?;
        println!(
            "exported database `{name}` to {display}, as of {}",
            database.point_in_time
        );
        Ok(())
    }
}
