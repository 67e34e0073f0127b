//! A small disk that can be filled. Requires permission to mount file systems.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use littleraft_test_support::skipped;

/// The mount options. The disk is large enough for two full log segments and a store of a few
/// hundred megabytes.
const OPTIONS: &str = "size=512m";

pub struct Disk(PathBuf);

impl Disk {
    /// Mounts a tmpfs, which keeps its data when the server is killed.
    pub fn at(path: &Path) -> Option<Self> {
        let mut mount = Command::new("mount");
        mount
            .args(["-t", "tmpfs", "-o", OPTIONS, "tmpfs"])
            .arg(path);
        if !mount.output().is_ok_and(|output| output.status.success()) {
            skipped("full-disk faults require permission to mount file systems");
            return None;
        }
        Some(Self(path.into()))
    }

    /// Fills the disk completely.
    pub fn fill(&self) {
        let mut ballast = File::create(self.ballast()).expect("ballast file should be created");
        for bytes in [64 << 10, 4 << 10, 1] {
            while ballast.write_all(&vec![1; bytes]).is_ok() {}
        }
    }

    /// Frees the space used by `fill`.
    pub fn empty(&self) {
        // The file is missing if the disk was not filled.
        drop(fs::remove_file(self.ballast()));
    }

    fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("-l").arg(&self.0).status());
    }
}
