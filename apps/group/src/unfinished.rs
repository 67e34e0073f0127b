//! A data directory that a restore fills.
//!
//! The directory may be a mounted volume, which can't be renamed. So all is made in a folder within it, and is then moved up. That folder
//! is removed last. No replica starts while it is there, so a crash leaves nothing that starts with a part of the data.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const FOLDER: &str = "restoring";

/// The folder in which a restore works. It is removed when this is dropped, unless a part was moved up already.
pub struct Unfinished {
    data_dir: PathBuf,
    folder: PathBuf,
    is_moving: bool,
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

impl Unfinished {
    /// Creates the folder in a data directory that is new or empty.
    pub fn begin(data_dir: &Path) -> Result<Self, String> {
        refuse(data_dir)?;
        let (folder, shown) = (data_dir.join(FOLDER), data_dir.display());
        let failed = |error| format!("can't make {shown}: {error}");
        private().recursive(true).create(data_dir).map_err(failed)?;
        if !is_empty(data_dir).map_err(failed)? {
            return Err(format!(
                "{shown} is not empty; move it aside, or name a new data directory"
            ));
        }
        private().create(&folder).map_err(failed)?;
        Ok(Self {
            data_dir: data_dir.into(),
            folder,
            is_moving: false,
        })
    }

    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// Returns the place for the log. The library wants to create that directory itself, so the machine has another one.
    pub fn log_dir(&self) -> PathBuf {
        self.folder.join("log")
    }

    /// Creates the directory for the files of the state machine, if it is missing.
    pub fn machine_dir(&self) -> io::Result<PathBuf> {
        let dir = self.folder.join("machine");
        private().recursive(true).create(&dir)?;
        Ok(dir)
    }

    /// Moves the files of the log and of the machine into the data directory, durably.
    pub fn finish(mut self) -> Result<(), String> {
        self.is_moving = true;
        let shown = self.data_dir.display();
        let failed = |error| format!("can't fill {shown}: {error}; empty it, and restore again");
        self.move_up().map_err(failed)
    }

    fn move_up(&self) -> io::Result<()> {
        let dir = self.data_dir.canonicalize()?;
        flush_names(&dir)?;
        for part in [self.machine_dir()?, self.log_dir()] {
            for file in fs::read_dir(part)?.collect::<io::Result<Vec<_>>>()? {
                fs::rename(file.path(), dir.join(file.file_name()))?;
            }
        }
        flush_names(&dir)?;
        fs::remove_dir_all(&self.folder)?;
        flush_names(&dir)?;
        dir.parent().map_or(Ok(()), flush_names)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if !self.is_moving {
            // If the folder stays, the next start or restore says so.
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}

fn private() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// A new volume has `lost+found`.
fn is_empty(dir: &Path) -> io::Result<bool> {
    let mut files = fs::read_dir(dir)?;
    Ok(files.all(|file| file.is_ok_and(|it| it.file_name() == "lost+found")))
}

fn flush_names(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
