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
    moment: RecoveryTargetArgs,
}

impl ExportOptions {
    /// Writes the file atomically.
    ///
    /// # Errors
    /// Returns an error if the file exists, or [`ArchivedDatabase::fetch`] fails.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        let path = path::absolute(&self.file)?;
        let name = &self.name;
        let shown = self.file.display();
        let folder = path.parent().filter(|_| !path.exists());
        let folder =
            folder.ok_or_else(|| format!("{shown} already exists; choose a new file name"))?;
        let archive = self.moment.open(&self.url)?;
        apps_common::init_logging();
        let scratch = WorkDir::temporary(folder)?;
        let past = ArchivedDatabase::fetch(&archive, name, self.moment.moment(), scratch.path())?;
        past.file.as_file().sync_all()?;
        past.file.persist_noclobber(&path)?;
        println!(
            "exported database `{name}` to {shown}, as of {}",
            past.moment
        );
        Ok(())
    }
}
