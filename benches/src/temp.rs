//! Temporary directories for the data that benchmarks write.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

/// Creates a temporary directory in `parent`.
pub fn temp_dir_in(parent: &Path) -> TempDir {
    fs::create_dir_all(parent)
        .and_then(|()| TempDir::with_prefix_in("little-raft-bench-", parent))
        .expect("failed to create a temporary directory")
}
