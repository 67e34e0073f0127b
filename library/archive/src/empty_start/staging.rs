//! Installs restored files in a data directory, which may be a mount point and so cannot be
//! replaced by a rename.
//!
//! The files are written to `restoring/partial/data`. Renaming that directory to
//! `restoring/complete` commits the restore. After a crash, an uncommitted restore starts over, and
//! a committed one continues moving its files.

use std::path::{Path, PathBuf};
use std::{fs, io};

use little_raft_wal::{Disk, RealDisk};

pub(super) struct Staging<'a> {
    data_dir: &'a Path,
    root: PathBuf,
    partial: PathBuf,
    complete: PathBuf,
}

impl<'a> Staging<'a> {
    pub fn new(data_dir: &'a Path) -> Self {
        let root = data_dir.join("restoring");
        Self {
            data_dir,
            partial: root.join("partial"),
            complete: root.join("complete"),
            root,
        }
    }

    /// Returns the path at which to create the restored directory.
    pub fn begin(&self) -> io::Result<PathBuf> {
        self.discard()?;
        RealDisk.create_dir(&self.partial)?;
        Ok(self.target())
    }

    /// Removes an uncommitted restore.
    pub fn discard(&self) -> io::Result<()> {
        RealDisk.remove_dir(&self.root)
    }

    /// Commits and installs the restored directory, whose files must already be synced.
    pub fn commit(&self) -> io::Result<()> {
        sync_dir(&self.target())?;
        fs::rename(self.target(), &self.complete)?;
        self.resume()
    }

    /// Installs the files of a committed restore, if there is one.
    pub fn resume(&self) -> io::Result<()> {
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
        fs::remove_dir(&self.root).map_or(Ok(()), |()| sync_dir(self.data_dir))
    }

    fn target(&self) -> PathBuf {
        self.partial.join("data")
    }
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    RealDisk.sync_dir(dir)
}
