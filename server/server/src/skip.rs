//! The command that skips an entry at which the members stop.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use little_raft::error::EntryId;
use little_raft_tools::skip::skip_entry;

use crate::data_dir::log_dir;

/// Skip an entry at which the members stop at each start, and keep all others. Run it for each member that has stopped there.
#[derive(Args, Clone, Debug)]
pub struct SkipArgs {
    /// Data directory of the member, as given to `serve`.
    #[arg(long)]
    pub data_dir: PathBuf,
    /// The entry as INDEX@TERM:CHECKSUM, from the message with which the member has stopped.
    pub entry: EntryId,
}

/// Lets the member agree to the skip.
///
/// # Errors
/// If the member has not stopped at this entry, or its directory can't be changed.
pub fn run(args: &SkipArgs) -> io::Result<()> {
    let entry = args.entry;
    skip_entry(log_dir(&args.data_dir), entry).map_err(io::Error::other)?;
    writeln!(
        io::stdout(),
        "this member agrees to skip entry {entry}\n\
         Do the same for the others that have stopped there, and start them. They go on once a majority has agreed."
    )
}

/// Returns the command line that skips `entry` for the member in `data_dir`.
pub(crate) fn command_line(data_dir: &Path, entry: EntryId) -> String {
    let dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.into());
    let dir = dir.display().to_string().replace('\'', r"'\''");
    format!("little-raft skip --data-dir '{dir}' {entry}")
}
