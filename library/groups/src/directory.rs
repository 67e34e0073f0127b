//! The files of a host.
//!
//! ```text
//! lock                  held by the running process
//! groups/7/data         the data directory of group 7
//! groups/7/data.member  its member file
//! removed/3             an empty file, which records that group 3 was removed from this host
//! trash/3               the files of group 3, while they are being deleted
//! ```

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft::disk::{Disk, DiskLock};

use crate::error::Error;

pub(crate) struct Directory {
    disk: Arc<dyn Disk>,
    root: PathBuf,
}

impl Directory {
    /// Creates and locks the directory, and completes any interrupted removal.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        root: &Path,
    ) -> Result<(Self, Box<dyn DiskLock>), Error> {
        for dir in ["groups", "removed", "trash"].map(|name| root.join(name)) {
            disk.create_dir(&dir).map_err(|error| Error::file("create", &dir, error))?;
        }
        let lock = disk.lock(&root.join("lock")).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => Error::Locked(root.into()),
            _ => Error::file("lock", root, error),
        })?;
        let directory = Self { disk, root: root.into() };
        for group in directory.ids("trash")? {
            let trash = directory.path("trash", group);
            let removed = directory.disk.remove_dir(&trash);
            removed.map_err(|error| Error::file("delete", &trash, error))?;
        }
        Ok((directory, lock))
    }

    /// Returns the groups that have a directory, in ascending order.
    pub(crate) fn groups(&self) -> Result<Vec<u64>, Error> {
        self.ids("groups")
    }

    pub(crate) fn data_dir(&self, group: u64) -> PathBuf {
        self.path("groups", group).join("data")
    }

    pub(crate) fn contains(&self, group: u64) -> Result<bool, Error> {
        self.exists(&self.path("groups", group))
    }

    /// Returns whether the group was ever removed, even if it has since returned.
    pub(crate) fn was_removed(&self, group: u64) -> Result<bool, Error> {
        self.exists(&self.path("removed", group))
    }

    /// Deletes the files of a group. After a crash, it has either all its files or none.
    pub(crate) fn remove(&self, group: u64) -> Result<(), Error> {
        let dir = self.path("groups", group);
        let trash = self.path("trash", group);
        let remove = || -> io::Result<()> {
            self.disk.create(&self.path("removed", group))?.sync_data()?;
            self.disk.sync_dir(&self.root.join("removed"))?;
            self.disk.remove_dir(&trash)?;
            self.disk.rename(&dir, &trash)?;
            self.disk.sync_dir(&self.root.join("trash"))?;
            self.disk.sync_dir(&self.root.join("groups"))?;
            self.disk.remove_dir(&trash)
        };
        remove().map_err(|error| Error::file("remove", &dir, error))
    }

    fn ids(&self, name: &str) -> Result<Vec<u64>, Error> {
        let dir = self.root.join(name);
        let names = self.disk.list(&dir).map_err(|error| Error::file("list", &dir, error))?;
        let id = |name: &String| name.parse().ok().filter(|id: &u64| id.to_string() == *name);
        let mut ids: Vec<u64> = names.iter().filter_map(id).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    fn exists(&self, path: &Path) -> Result<bool, Error> {
        let device = self.disk.device(path).map_err(|error| Error::file("access", path, error))?;
        Ok(device.is_some())
    }

    fn path(&self, parent: &str, group: u64) -> PathBuf {
        self.root.join(parent).join(group.to_string())
    }
}

#[cfg(test)]
mod tests {
    use littleraft_testing::internal::disk::{Failure, SimDisk};
    use littleraft_testing::internal::random::Random;

    use super::*;

    const FILES: [&str; 3] = ["data.member", "data/log", "data/snapshots/1"];

    fn open(disk: &SimDisk) -> Directory {
        Directory::open(Arc::new(disk.clone()), Path::new("/host")).unwrap().0
    }

    #[test]
    fn removal_is_atomic_under_power_loss_at_every_operation() {
        for (operations, seed) in (0..20).flat_map(|count| (0..20).map(move |seed| (count, seed))) {
            let disk = SimDisk::default();
            for file in FILES {
                disk.replace_file(&Path::new("/host/groups/7").join(file), b"data").unwrap();
            }
            let directory = open(&disk);
            disk.fail_after(operations, Failure::Power);
            let is_done = directory.remove(7).is_ok();
            assert!(is_done || operations < 19, "the last round should not be interrupted");
            disk.cut_power(&mut Random::new(seed));

            let directory = open(&disk);
            let files = disk.paths().into_iter().filter(|path| !path.starts_with("/host/removed"));
            if directory.groups().unwrap().is_empty() {
                assert!(directory.was_removed(7).unwrap());
                assert_eq!(files.count(), 0);
            } else {
                assert!(!is_done);
                assert_eq!(files.count(), FILES.len());
            }
        }
    }

    #[test]
    fn groups_are_sorted_by_number_and_other_names_are_ignored() {
        let disk = SimDisk::default();
        for name in ["10", "9", "007", "notes"] {
            disk.create(&Path::new("/host/groups").join(name).join("data.member")).unwrap();
        }
        assert_eq!(open(&disk).groups().unwrap(), [9, 10]);
    }
}
