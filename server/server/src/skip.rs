//! The `skip` command, which skips a poison entry.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use little_raft::error::EntryId;
use little_raft_tools::preserve_owner;
use little_raft_tools::skip::skip_entry;

use crate::data_dir::log_dir;

/// Skip a poison entry that crashes the members on every start. Run it for each member that stopped
/// at the entry.
#[derive(Args, Clone, Debug)]
pub struct SkipArgs {
    /// Data directory of the member, as passed to `serve`.
    #[arg(long)]
    pub data_dir: PathBuf,
    /// Entry to skip, as INDEX@TERM:CHECKSUM, taken from the member's error message.
    pub entry: EntryId,
}

/// Records this member's agreement to skip the entry.
///
/// # Errors
///
/// Returns an error if the member did not stop at this entry, or its data directory cannot be
/// modified.
pub fn run(args: &SkipArgs) -> io::Result<()> {
    let entry = args.entry;
    let skip = || skip_entry(log_dir(&args.data_dir), entry).map_err(io::Error::other);
    preserve_owner(&args.data_dir, skip)?;
    writeln!(
        io::stdout(),
        "this member agrees to skip entry {entry}\nRepeat this for the other members that stopped \
         at this entry, then start them. The cluster resumes once a majority has agreed."
    )
}

/// Returns the command line that skips `entry` for the member in `data_dir`.
pub(crate) fn command_line(data_dir: &Path, entry: EntryId) -> String {
    let dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.into());
    let dir = dir.display().to_string().replace('\'', r"'\''");
    format!("little-raft skip --data-dir '{dir}' {entry}")
}
