//! The command that takes one database out of an archive. It needs no replica.

use std::error::Error;
use std::path::{self, PathBuf};

use little_raft_archive::WorkDir;
use little_raft_archive::args::MomentArgs;

use super::PastDatabase;

/// The options of the command `export`.
#[derive(clap::Args)]
pub struct ExportOptions {
    /// The archive, as given to `serve`
    url: String,
    /// The name of the database
    name: String,
    /// The SQLite file to create. Its folder needs room for all databases for a while
    file: PathBuf,
    #[command(flatten)]
    moment: MomentArgs,
}

impl ExportOptions {
    /// Writes the file, as a whole or not at all.
    ///
    /// # Errors
    /// If the file exists, and those of [`PastDatabase::fetch`].
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        let (path, name, shown) = (path::absolute(&self.file)?, &self.name, self.file.display());
        let folder = path.parent().filter(|_| !path.exists());
        let folder = folder.ok_or_else(|| format!("{shown} exists already; name a new file"))?;
        let archive = self.moment.open(&self.url)?;
        apps_group::show_warnings();
        let scratch = WorkDir::temporary(folder)?;
        let past = PastDatabase::fetch(&archive, name, self.moment.moment(), scratch.path())?;
        past.file.as_file().sync_all()?;
        past.file.persist_noclobber(&path)?;
        println!("{shown} has the database `{name}` at {}", past.moment);
        Ok(())
    }
}
