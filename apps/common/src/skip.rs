//! The `skip` subcommand, which skips a poison entry.

use std::error::Error;
use std::path::{Path, PathBuf};

use little_raft::error::EntryId;
use little_raft_tools::preserve_owner;
use little_raft_tools::skip::skip_entry;

/// The options of the `skip` subcommand.
#[derive(clap::Args, Clone, Debug)]
pub struct SkipOptions {
    /// Data directory of a replica that stopped at the entry
    #[arg(long)]
    pub data_dir: PathBuf,
    /// Entry to skip, as INDEX@TERM:CHECKSUM. The replica logs this value when it stops at the
    /// entry
    pub entry: EntryId,
}

impl SkipOptions {
    /// Marks the entry to be skipped on this replica.
    ///
    /// # Errors
    /// Returns an error if the replica did not stop at this entry, or its data directory cannot be
    /// written.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        let skip = || Ok(skip_entry(&self.data_dir, self.entry)?);
        preserve_owner::<_, Box<dyn Error>>(&self.data_dir, skip)?;
        println!("marked entry {} to be skipped on this replica", self.entry);
        println!(
            "Repeat this on the other replicas that stopped at the entry, then start them. The \
             cluster resumes once a majority of the replicas has marked the entry."
        );
        Ok(())
    }
}

/// Returns the operator hint for a replica that stopped at `entry`. The last line is the command to
/// run.
pub(crate) fn advice(data_dir: &Path, entry: EntryId) -> String {
    let program = quoted(&std::env::current_exe().unwrap_or_default());
    let dir = quoted(&std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.into()));
    format!(
        "If all replicas panic at this entry with the same message and no fixed binary is \
         available, skip it on each of them. This discards the entry's writes:\n  \
         {program} skip --data-dir {dir} {entry}"
    )
}

/// Quotes a path for the shell.
fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}
