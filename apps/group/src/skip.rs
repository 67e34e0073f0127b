//! An entry at which the replicas stop is skipped.

use std::error::Error;
use std::path::{Path, PathBuf};

use little_raft::error::EntryId;
use little_raft_tools::skip::skip_entry;

/// The options of the command `skip`.
#[derive(clap::Args, Clone, Debug)]
pub struct SkipOptions {
    /// The directory of a replica that has stopped at the entry
    #[arg(long)]
    pub data_dir: PathBuf,
    /// The entry as INDEX@TERM:CHECKSUM, from the message with which the replica has stopped
    pub entry: EntryId,
}

impl SkipOptions {
    /// Lets the replica agree to the skip.
    ///
    /// # Errors
    /// If the replica has not stopped at this entry, or its directory can't be changed.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        skip_entry(&self.data_dir, self.entry)?;
        println!("this replica agrees to skip entry {}", self.entry);
        println!(
            "Do the same for the others that have stopped there, and start them. They go on once a majority has agreed."
        );
        Ok(())
    }
}

/// Returns the advice for the operator of a replica that has stopped at `entry`. Its last line is the command.
pub(crate) fn advice(data_dir: &Path, entry: EntryId) -> String {
    let program = quoted(&std::env::current_exe().unwrap_or_default());
    let dir = quoted(&std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.into()));
    format!(
        "If all replicas panic at this entry with the same message and no fixed binary is \
         available, skip it on each of them. This discards the entry's writes:\n  \
         {program} skip --data-dir {dir} {entry}"
    )
}

/// Returns a path as one word for a shell.
fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}
