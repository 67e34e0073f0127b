//! Temporary directories for the data that benchmarks write.

use std::path::PathBuf;
use std::{env, fs};

use tempfile::TempDir;

/// Creates a temporary directory in `parent`, or in the system's temporary directory if `parent`
/// is `None`.
pub fn temp_dir_in(parent: Option<PathBuf>) -> TempDir {
    let parent = parent.unwrap_or_else(env::temp_dir);
    fs::create_dir_all(&parent)
        .and_then(|()| TempDir::with_prefix_in("little-raft-bench-", &parent))
        .expect("failed to create a temporary directory")
}
