//! Installs restored files in a data directory, which may be a mount point and so cannot be
//! replaced by a rename.
//!
//! The files are written to `restoring/partial/data`. Renaming that directory to
//! `restoring/complete` commits the restore. After a crash, an uncommitted restore starts over, and
//! a committed one continues moving its files. A replica refuses to start while `restoring` exists.

use std::path::{Path, PathBuf};
use std::{fs, io};

use littleraft::disk::{Disk, RealDisk};

use super::platform;
use super::work_dir::WorkDir;

const RESTORING: &str = "restoring";

/// The staging area of a restore, which fills a data directory completely or not at all.
#[derive(Debug)]
pub struct Staging<'a> {
    data_dir: &'a Path,
    root: PathBuf,
    partial: PathBuf,
    complete: PathBuf,
}

impl<'a> Staging<'a> {
    /// Returns the staging area of a data directory, without creating it.
    pub fn new(data_dir: &'a Path) -> Self {
        let root = data_dir.join(RESTORING);
        Self { data_dir, partial: root.join("partial"), complete: root.join("complete"), root }
    }

    /// Completes a restore that was interrupted after its commit. Call it before using the data
    /// directory.
    ///
    /// # Errors
    /// Returns an error if a restore is running or was interrupted earlier, or if the files cannot
    /// be moved.
    pub fn finish(&self) -> io::Result<()> {
        // An inaccessible data directory is reported when it is opened, with a better message.
        if !self.root.exists() {
            return Ok(());
        }
        self.resume()?;
        if self.root.exists() {
            return Err(io::Error::other(format!(
                "the restore into {} is incomplete; if it is no longer running, repeat it",
                self.data_dir.display()
            )));
        }
        Ok(())
    }

    /// Restores a missing or empty data directory, in a command that exits afterward. `fill` must
    /// create the directory that it receives, and may put temporary files next to it. They are
    /// removed afterward, or by a signal handler that exits the process on SIGINT or SIGTERM. A dry
    /// run discards the result as well.
    ///
    /// # Errors
    /// Returns the error of `fill`, or an error if the data directory is in use or not writable.
    pub fn restore<T, E: From<io::Error>>(
        &self,
        is_dry_run: bool,
        fill: impl FnOnce(&Path) -> Result<T, E>,
    ) -> Result<T, E> {
        let failed = |error| self.explain(error);
        if !is_dry_run && self.root.exists() {
            let _lock = platform::lock_dir(self.data_dir).map_err(failed)?;
            self.resume().map_err(failed)?;
            if !self.root.exists() && self.check_unused().is_err() {
                return Err(io::Error::other(format!(
                    "an interrupted restore into {} has now been completed; start its replica, or \
                     move the directory aside",
                    self.data_dir.display()
                ))
                .into());
            }
        }
        self.check_unused()?;
        if is_dry_run {
            let work_dir = WorkDir::near(self.data_dir).map_err(failed)?;
            return fill(&work_dir.path().join("data"));
        }
        crate::offline::preserve_owner(self.data_dir, || {
            // Declared first, so that the lock is held until a failed restore has been removed.
            let mut lock = None;
            let created = WorkDir::create(|| self.claim(&mut lock))?;
            let partial = WorkDir::create(|| self.reset_partial()).map_err(failed)?;
            let value = fill(&self.target())?;
            partial.keep();
            created.keep();
            self.commit().map_err(failed)?;
            Ok(value)
        })
    }

    /// Creates and locks the data directory. Returns the path to remove if the restore fails.
    fn claim(&self, lock: &mut Option<fs::File>) -> io::Result<PathBuf> {
        let failed = |error| self.explain(error);
        let is_new = !self.data_dir.exists();
        RealDisk.create_dir(self.data_dir).map_err(failed)?;
        *lock = platform::lock_dir(self.data_dir).map_err(failed)?;
        self.check_unused()?;
        let created = if is_new { self.data_dir } else { &self.root };
        Ok(created.into())
    }

    /// Checks that the data directory contains at most an uncommitted restore.
    fn check_unused(&self) -> io::Result<()> {
        // A freshly formatted volume contains `lost+found`.
        let is_data = |file: io::Result<fs::DirEntry>| {
            !file
                .is_ok_and(|file| file.file_name() == RESTORING || file.file_name() == "lost+found")
        };
        let is_foreign =
            |file: io::Result<fs::DirEntry>| !file.is_ok_and(|file| file.path() == self.partial);
        let has_foreign_files =
            fs::read_dir(&self.root).is_ok_and(|mut files| files.any(is_foreign));
        match fs::read_dir(self.data_dir).map(|mut files| files.any(is_data)) {
            Ok(false) if !has_foreign_files => Ok(()),
            Ok(_) => Err(io::Error::other(format!(
                "{} already exists and is not empty; move it aside, or specify a new one",
                self.data_dir.display()
            ))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(self.explain(error)),
        }
    }

    fn explain(&self, error: io::Error) -> io::Error {
        let dir = self.data_dir.display();
        io::Error::new(error.kind(), format!("cannot create {dir}: {error}"))
    }

    /// Discards an uncommitted restore, and returns the empty directory for the new one.
    fn reset_partial(&self) -> io::Result<PathBuf> {
        RealDisk.remove_dir(&self.root)?;
        RealDisk.create_dir(&self.partial)?;
        Ok(self.partial.clone())
    }

    /// Commits and installs the restored directory, whose files must already be synced.
    fn commit(&self) -> io::Result<()> {
        sync_dir(&self.target())?;
        fs::rename(self.target(), &self.complete)?;
        self.resume()
    }

    /// Installs the files of a committed restore, if there is one.
    fn resume(&self) -> io::Result<()> {
        if self.complete.try_exists()? {
            RealDisk.remove_dir(&self.partial)?;
            let data_dir = self.data_dir.canonicalize()?;
            sync_dir(&self.root)?;
            data_dir.ancestors().take(2).try_for_each(sync_dir)?;
            for file in fs::read_dir(&self.complete)?.collect::<io::Result<Vec<_>>>()? {
                fs::rename(file.path(), data_dir.join(file.file_name()))?;
            }
            sync_dir(&data_dir)?;
            fs::remove_dir(&self.complete)?;
        }
        // The removal fails if there is no restore, or an uncommitted one.
        if fs::remove_dir(&self.root).is_ok() {
            sync_dir(self.data_dir)?;
        }
        Ok(())
    }

    fn target(&self) -> PathBuf {
        self.partial.join("data")
    }
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    RealDisk.sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_file_in_the_staging_directory_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging::new(dir.path());
        fs::create_dir_all(&staging.root).unwrap();
        fs::write(staging.root.join("backup"), "mine").unwrap();
        staging.restore(false, |dir| fs::create_dir(dir)).unwrap_err();
        assert!(staging.root.join("backup").exists());
    }

    #[test]
    fn committed_restore_is_completed_after_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging::new(dir.path());
        fs::create_dir_all(&staging.complete).unwrap();
        fs::write(dir.path().join("moved"), "").unwrap();
        fs::write(staging.complete.join("staged"), "").unwrap();
        staging.finish().unwrap();
        assert!(dir.path().join("moved").exists() && dir.path().join("staged").exists());
        assert!(!staging.root.exists());
    }
}
