//! The staging directory of a restore.
//!
//! The data directory may be a mount point, which cannot be renamed. A restore therefore writes to
//! a subdirectory, moves the files into the data directory, and finally removes the subdirectory. A
//! replica refuses to start while the subdirectory exists, so it never runs on partial data after a
//! restore has crashed.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use little_raft_archive::WorkDir;
use little_raft_wal::{Disk, RealDisk};

use crate::options::STATE_DIR;

const DIR_NAME: &str = "restoring";

/// The staging directory of a restore in progress. If the restore does not finish, the directory is
/// removed on drop or when the process is interrupted.
pub struct StagingDir {
    data_dir: PathBuf,
    folder: WorkDir,
}

/// Fails if the data directory contains an incomplete restore.
pub fn reject_incomplete(data_dir: &Path) -> Result<(), String> {
    if data_dir.join(DIR_NAME).exists() {
        Err(format!(
            "the restore into {} is incomplete; if the restore is no longer running, empty the \
             directory and restore again",
            data_dir.display()
        ))
    } else {
        Ok(())
    }
}

/// Checks that a restore may use this data directory, without changing it.
pub fn check_unused(data_dir: &Path) -> Result<(), String> {
    reject_incomplete(data_dir)?;
    let shown = data_dir.display();
    match is_empty(data_dir) {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!(
            "{shown} is not empty; move it aside, or use a new data directory"
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(format!("cannot create {shown}: {error}")),
    }
}

impl StagingDir {
    /// Creates the staging directory in a new or empty data directory.
    pub fn begin(data_dir: &Path) -> Result<Self, String> {
        check_unused(data_dir)?;
        let folder = WorkDir::create(|| {
            let folder = data_dir.join(DIR_NAME);
            RealDisk.create_dir(data_dir)?;
            private().create(&folder).map(|()| folder)
        });
        Ok(Self {
            data_dir: data_dir.into(),
            folder: folder
                .map_err(|error| format!("cannot create {}: {error}", data_dir.display()))?,
        })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the path of the log directory. The library must create this directory itself, so the
    /// state machine's files are kept in a separate directory.
    pub fn log_dir(&self) -> PathBuf {
        self.path().join("log")
    }

    /// Creates the directory for the files of the state machine, if it is missing.
    pub fn machine_dir(&self) -> io::Result<PathBuf> {
        let dir = self.machine_parent().join(STATE_DIR);
        private().recursive(true).create(&dir)?;
        Ok(dir)
    }

    fn machine_parent(&self) -> PathBuf {
        self.path().join("machine")
    }

    /// Durably moves the log and state machine files into the data directory.
    pub fn finish(self) -> Result<(), String> {
        let shown = self.data_dir.display();
        let failed = |error| {
            format!(
                "cannot move the restored files into {shown}: {error}; empty the directory and \
                 restore again"
            )
        };
        let parts = [self.machine_parent(), self.log_dir()];
        move_up(&parts, &self.folder.keep(), &self.data_dir).map_err(failed)
    }
}

fn move_up(parts: &[PathBuf], folder: &Path, data_dir: &Path) -> io::Result<()> {
    let dir = data_dir.canonicalize()?;
    sync_dir(&dir)?;
    for part in parts {
        for file in fs::read_dir(part)?.collect::<io::Result<Vec<_>>>()? {
            fs::rename(file.path(), dir.join(file.file_name()))?;
        }
    }
    sync_dir(&dir)?;
    fs::remove_dir_all(folder)?;
    sync_dir(&dir)?;
    dir.parent().map_or(Ok(()), sync_dir)
}

pub fn private() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// Returns whether a directory is empty, ignoring the `lost+found` directory of a new volume.
fn is_empty(dir: &Path) -> io::Result<bool> {
    let mut files = fs::read_dir(dir)?;
    Ok(files.all(|file| file.is_ok_and(|file| file.file_name() == "lost+found")))
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(all(test, target_os = "linux"))]
#[path = "../../../library/wal/tests/skipped/mod.rs"]
mod skipped;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_creates_missing_parents() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path().join("outer/inner/data");
        let staging = StagingDir::begin(&data_dir).unwrap();
        staging.machine_dir().unwrap();
        fs::create_dir(staging.log_dir()).unwrap();
        staging.finish().unwrap();
        assert!(data_dir.join(STATE_DIR).is_dir());
    }

    /// Runs the test above under `strace`.
    #[cfg(target_os = "linux")]
    #[test]
    fn new_parents_are_synced() {
        let output = std::process::Command::new("strace")
            .args(["-f", "-y", "-e", "trace=fsync"])
            .arg(std::env::current_exe().unwrap())
            .arg("restore_creates_missing_parents")
            .output();
        let Ok(output) = output else {
            return skipped::skipped("strace is not installed");
        };
        assert!(output.status.success(), "{output:?}");
        let trace = String::from_utf8_lossy(&output.stderr);
        let mut unsynced = vec!["outer", "inner", "data"];
        unsynced.retain(|dir| !trace.contains(&format!("/{dir}>")));
        assert!(unsynced.is_empty(), "{unsynced:?} not synced:\n{trace}");
    }
}
