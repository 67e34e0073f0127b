//! A data directory that a restore fills.
//!
//! The directory may be a mounted volume, which can't be renamed. So all is made in a folder within it, and is then moved up. That folder
//! is removed last. No replica starts while it is there, so a crash leaves nothing that starts with a part of the data.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use little_raft_archive::WorkDir;

use crate::options::STATE_DIR;

const FOLDER: &str = "restoring";

/// The directory in which a restore works. It is removed on drop or interrupt, unless finished.
pub struct Unfinished {
    data_dir: PathBuf,
    folder: WorkDir,
}

/// Refuses a data directory whose restore has not ended.
pub fn refuse(data_dir: &Path) -> Result<(), String> {
    match data_dir.join(FOLDER).exists() {
        true => Err(format!(
            "a restore into {} has not ended; if it no longer runs, empty that directory and restore again",
            data_dir.display()
        )),
        false => Ok(()),
    }
}

/// Checks that a restore may use this data directory, without changing it.
pub fn check_unused(data_dir: &Path) -> Result<(), String> {
    refuse(data_dir)?;
    let shown = data_dir.display();
    match is_empty(data_dir) {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!(
            "{shown} is not empty; move it aside, or name a new data directory"
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(format!("can't make {shown}: {error}")),
    }
}

impl Unfinished {
    /// Creates the folder in a data directory that is new or empty.
    pub fn begin(data_dir: &Path) -> Result<Self, String> {
        check_unused(data_dir)?;
        let folder = WorkDir::create(|| {
            let folder = data_dir.join(FOLDER);
            private().recursive(true).create(data_dir)?;
            private().create(&folder).map(|()| folder)
        });
        Ok(Self {
            data_dir: data_dir.into(),
            folder: folder
                .map_err(|error| format!("can't make {}: {error}", data_dir.display()))?,
        })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the place for the log. The library wants to create that directory itself, so the machine has another one.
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

    /// Moves the files of the log and of the machine into the data directory, durably.
    pub fn finish(self) -> Result<(), String> {
        let shown = self.data_dir.display();
        let failed = |error| format!("can't fill {shown}: {error}; empty it, and restore again");
        let parts = [self.machine_parent(), self.log_dir()];
        move_up(&parts, &self.folder.keep(), &self.data_dir).map_err(failed)
    }
}

fn move_up(parts: &[PathBuf], folder: &Path, data_dir: &Path) -> io::Result<()> {
    let dir = data_dir.canonicalize()?;
    flush_names(&dir)?;
    for part in parts {
        for file in fs::read_dir(part)?.collect::<io::Result<Vec<_>>>()? {
            fs::rename(file.path(), dir.join(file.file_name()))?;
        }
    }
    flush_names(&dir)?;
    fs::remove_dir_all(folder)?;
    flush_names(&dir)?;
    dir.parent().map_or(Ok(()), flush_names)
}

fn private() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// A new volume has `lost+found`.
fn is_empty(dir: &Path) -> io::Result<bool> {
    let mut files = fs::read_dir(dir)?;
    Ok(files.all(|file| file.is_ok_and(|file| file.file_name() == "lost+found")))
}

fn flush_names(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
