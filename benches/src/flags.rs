//! The flags that the benchmarks share.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

/// The flags of every benchmark that stores data and prints a [`Report`](crate::Report).
#[derive(clap::Args)]
pub struct Flags {
    /// The directory for the data, which should not be an in-memory file system
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub dir: PathBuf,
    /// Print one JSON object at the end
    #[arg(long)]
    pub json: bool,
}

/// Parses a number of seconds, for a `value_parser`.
///
/// # Errors
/// Fails unless `text` is a number of at least zero.
pub fn parse_seconds(text: &str) -> Result<Duration, Box<dyn Error + Send + Sync>> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}
