//! A small disk that can be filled, if the current user may mount one.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::skipped::skipped;

/// The size leaves room for two log segments of maximum size and a store of some hundred megabytes.
const OPTIONS: &str = "size=512m";

pub struct Disk(PathBuf);

impl Disk {
    /// Mounts a file system in memory. Like a disk, it keeps its data when the server is killed.
    pub fn at(path: &Path) -> Option<Self> {
        let mut mount = Command::new("mount");
        mount
            .args(["-t", "tmpfs", "-o", OPTIONS, "tmpfs"])
            .arg(path);
        if !mount.output().is_ok_and(|output| output.status.success()) {
            skipped("no disk gets full, for this user may not mount one");
            return None;
        }
        Some(Self(path.into()))
    }

    /// Fills the disk to the last byte.
    pub fn fill(&self) {
        let mut ballast = File::create(self.ballast()).expect("it has room for a name");
        for bytes in [64 << 10, 4 << 10, 1] {
            while ballast.write_all(&vec![1; bytes]).is_ok() {}
        }
    }

    /// Frees the space that `fill` took.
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
