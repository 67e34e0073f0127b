//! Temporary directories and free ports.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use littleraft_test_support::free_address;

/// A temporary directory that is deleted on drop.
pub struct TestDir(pub PathBuf);

impl TestDir {
    /// Creates a directory in the system's temporary directory.
    #[allow(clippy::new_without_default, reason = "creates a directory")]
    pub fn new() -> Self {
        Self::new_in(&std::env::temp_dir())
    }

    pub(crate) fn new_in(parent: &Path) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("little-raft-server-{}-{count}", std::process::id());
        let path = parent.join(name);
        std::fs::create_dir_all(&path).expect("path should be writable");
        Self(path)
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// Returns the port of a [free address](free_address).
pub fn free_port() -> u16 {
    free_address().port()
}

/// Returns an HTTP URL with a [free port](free_port).
pub fn free_url() -> String {
    format!("http://{}", free_address())
}
