//! A small disk that a test can fill.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use littleraft_test_support::skipped;
use tempfile::TempDir;

use crate::common::temp_dir;

/// A small tmpfs. Mounting it requires privileges.
pub struct Disk {
    pub path: PathBuf,
    _dir: Option<TempDir>,
}

impl Disk {
    pub fn mount(options: &str) -> Option<Self> {
        let dir = temp_dir();
        let path = dir.path().join("disk");
        let mut disk = Self::at(&path, options)?;
        disk._dir = Some(dir);
        Some(disk)
    }

    pub fn at(path: &Path, options: &str) -> Option<Self> {
        fs::create_dir_all(path).expect("directory should be created");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(path).output();
        if !mounted.is_ok_and(|output| output.status.success()) {
            skipped("mounting file systems is not permitted");
            return None;
        }
        Some(Self { path: path.into(), _dir: None })
    }

    /// Fills the disk completely.
    pub fn fill(&self) {
        let mut ballast = fs::File::options()
            .create(true)
            .append(true)
            .open(self.ballast())
            .expect("file should be created");
        for bytes in [64 << 10, 4 << 10, 1] {
            let error = loop {
                if let Err(error) = ballast.write_all(&vec![1; bytes]) {
                    break error;
                }
            };
            assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
        }
    }

    /// Frees the space used by `fill`, if any.
    pub fn empty(&self) {
        if self.ballast().exists() {
            fs::remove_file(self.ballast()).expect("file should be removed");
        }
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }

    pub fn remount(&self, options: &str) {
        let done = Command::new("mount")
            .args(["-o", &format!("remount,{options}")])
            .arg(&self.path)
            .status();
        assert!(done.is_ok_and(|status| status.success()), "remount {options}");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A panic could hide the test's own failure, and `umount` prints its errors.
        drop(Command::new("umount").arg("-l").arg(&self.path).status());
    }
}
