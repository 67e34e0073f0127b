//! The files of a host.
//!
//! ```text
//! ../NAME.volume        exists if the directory is a mount point
//! lock                  held by the running process
//! journal               the newest batches of the busy groups, until the host has stopped
//! groups/7/data         the data directory of group 7
//! groups/7/data.member  its member file
//! creating              the initial members of the groups that have not started, in CBOR
//! removed/3             the last `Departure` of group 3 from this host, in CBOR; empty in 0.3.0
//! reserve/0             one of the files that occupy the reserved space
//! trash/3               the files of group 3, while they are being deleted
//! restored/7            what the `restore` command has written, until it replaces `groups/7`
//! restored/7/replaces   the cluster of its backup, little-endian, if only this group was restored
//! restored/deleted      the ids that were deleted before the backup of all groups, one per line
//! kept/7/1              what the first such restore has replaced
//! kept/journal/1        the first journal that was corrupt
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::num::ParseIntError;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft::disk::{Disk, DiskLock};
use littleraft_core::Identity;
use littleraft_wal::Wal;

use crate::cbor::to_cbor;
use crate::departure::{Departure, End};
use crate::error::Error;
use crate::misplaced::{check_no_restore_nearby, check_volume};

const FILE_BYTES_MAX: usize = 1 << 20;
const LIST_BYTES_MAX: usize = 1 << 30;

/// The id and the address of each initial member.
pub(crate) type Members = Vec<(u64, String)>;

/// The directory of a host.
#[derive(Clone)]
pub struct Directory {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// The contents of `restored/deleted`.
    deleted: Arc<BTreeSet<u64>>,
}

littleraft_core::impl_debug!(Directory { root });

impl Directory {
    /// Creates and locks the directory, and completes any interrupted removal.
    ///
    /// # Errors
    /// Fails if the directory is in use, or if the disk fails.
    pub fn open(disk: Arc<dyn Disk>, root: &Path) -> Result<(Self, Box<dyn DiskLock>), Error> {
        check_volume(&*disk, root)?;
        check_no_restore_nearby(&*disk, root)?;
        for dir in ["groups", "removed", "reserve", "trash", "restored"].map(|name| root.join(name))
        {
            disk.create_dir(&dir).map_err(|error| Error::file("create", &dir, error))?;
        }
        let lock = disk.lock(&root.join("lock")).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => Error::Locked(root.into()),
            _ => Error::file("lock", root, error),
        })?;
        let deleted = read_deleted(&*disk, root)?.into();
        let directory = Self { disk, root: root.into(), deleted };
        let groups = directory.ids("trash")?.into_iter().map(|id| directory.path("trash", id));
        for trash in groups.chain([root.join("trash/journal")]) {
            let removed = directory.disk.remove_dir(&trash);
            removed.map_err(|error| Error::file("delete", &trash, error))?;
        }
        Ok((directory, lock))
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub(crate) fn journal_dir(&self) -> PathBuf {
        self.root.join("journal")
    }

    pub(crate) fn reserve_dir(&self) -> PathBuf {
        self.root.join("reserve")
    }

    pub(crate) fn has_journal(&self) -> Result<bool, Error> {
        self.exists(&self.journal_dir())
    }

    /// Deletes the journal atomically, because a part of it would look corrupt.
    pub(crate) fn remove_journal(&self) -> Result<(), Error> {
        let dir = self.journal_dir();
        let removed = self.delete(&dir, &self.root.join("trash/journal"));
        removed.map_err(|error| Error::file("remove", &dir, error))
    }

    /// Moves a corrupt journal aside, and returns its new path.
    pub(crate) fn keep_journal(&self) -> Result<PathBuf, Error> {
        let dir = self.journal_dir();
        let kept = self.unused_dir(&self.root.join("kept/journal"));
        let moved = kept.and_then(|kept| self.move_dir(&dir, &kept).map(|()| kept));
        moved.map_err(|error| Error::file("move", &dir, error))
    }

    /// Returns the groups that have a directory, in ascending order.
    pub(crate) fn groups(&self) -> Result<Vec<u64>, Error> {
        self.ids("groups")
    }

    pub(crate) fn data_dir(&self, group: u64) -> PathBuf {
        self.path("groups", group).join("data")
    }

    pub(crate) fn data_dirs(&self) -> Result<Vec<PathBuf>, Error> {
        Ok(self.groups()?.into_iter().map(|group| self.data_dir(group)).collect())
    }

    pub(crate) fn contains(&self, group: u64) -> Result<bool, Error> {
        self.exists(&self.path("groups", group))
    }

    /// Returns the identity of a group's data directory, unless that is missing or unreadable.
    pub(crate) fn identity(&self, group: u64) -> Option<Identity> {
        // The replica reports such an error when it starts.
        Wal::identity(&*self.disk, &self.data_dir(group)).ok().flatten()
    }

    /// Fails if the groups belong to another host, whose place this one would take in the rest.
    pub(crate) fn check_owner(&self, id: u64) -> Result<(), Error> {
        let owner = |group| Some(self.identity(group)?.replica.0);
        let mut owners = self.groups()?.into_iter().filter_map(owner);
        match owners.next() {
            Some(other) if other != id && owners.all(|owner| owner != id) => {
                let text = format!("its groups belong to host {other}, but this is host {id}");
                Err(Error::file("use", &self.root, io::Error::other(text)))
            }
            _ => Ok(()),
        }
    }

    /// Returns the stored creations. A corrupt file counts as empty.
    pub(crate) fn creations(&self) -> Result<BTreeMap<u64, Members>, Error> {
        let path = self.root.join("creating");
        let bytes = read_if_present(&*self.disk, &path, LIST_BYTES_MAX)?.unwrap_or_default();
        Ok(minicbor::decode(&bytes).unwrap_or_else(|error| {
            if !bytes.is_empty() {
                tracing::warn!(%error, "{} is corrupt; create its groups again", path.display());
            }
            BTreeMap::new()
        }))
    }

    pub(crate) fn store_creations(&self, all: &BTreeMap<u64, Members>) -> Result<(), Error> {
        let path = self.root.join("creating");
        let stored = if !all.is_empty() {
            self.disk.replace_file(&path, &to_cbor(&[], all))
        } else if self.exists(&path)? {
            // This needs no space.
            self.disk.remove(&path).and_then(|()| self.disk.sync_dir(&self.root))
        } else {
            Ok(())
        };
        stored.map_err(|error| Error::file("write", &path, error))
    }

    /// Returns the last departure of a group, even if it has since returned.
    pub(crate) fn departure(&self, group: u64) -> Result<Option<Departure>, Error> {
        let bytes = self.read(&self.path("removed", group))?;
        // An empty or corrupt record still forbids a creation, but proves nothing.
        let record = bytes.map(|bytes| minicbor::decode(&bytes).unwrap_or_default());
        let deletion = Departure { end: Some(End::Deleted), ..Departure::default() };
        Ok(record.or(self.deleted.contains(&group).then_some(deletion)))
    }

    /// Returns the groups whose last departure is a deletion, each with its cluster if that is
    /// known.
    pub(crate) fn deleted(&self) -> Result<Vec<(u64, Option<u64>)>, Error> {
        let mut groups = BTreeSet::clone(&self.deleted);
        groups.extend(self.ids("removed")?);
        let mut deleted = Vec::new();
        for group in groups {
            let deletion = self.departure(group)?.filter(Departure::is_deletion);
            deleted.extend(deletion.map(|departure| (group, departure.cluster)));
        }
        Ok(deleted)
    }

    /// Records a departure, and deletes the files of the group, or keeps them after a restore.
    /// After a crash, the group has either all its files or none.
    pub(crate) fn remove(&self, group: u64, departure: &Departure) -> Result<(), Error> {
        let dir = self.path("groups", group);
        let kept = self.path("kept", group);
        let trash = self.path("trash", group);
        let remove = || -> io::Result<()> {
            self.disk.replace_file(&self.path("removed", group), &to_cbor(&[], departure))?;
            match departure.end {
                Some(End::Restored) if self.disk.device(&dir)?.is_none() => return Ok(()),
                Some(End::Restored) => return self.move_dir(&dir, &self.unused_dir(&kept)?),
                Some(End::Deleted) => self.disk.remove_dir(&kept)?,
                None => {}
            }
            self.delete(&dir, &trash)
        };
        remove().map_err(|error| Error::file("remove", &dir, error))
    }

    /// Returns the groups that have been restored, but not installed.
    pub(crate) fn restored(&self) -> Result<Vec<u64>, Error> {
        self.ids("restored")
    }

    pub(crate) fn is_restored(&self, group: u64) -> Result<bool, Error> {
        self.exists(&self.path("restored", group))
    }

    /// Returns the cluster of the backup, if only this group has been restored.
    pub(crate) fn replaced_cluster(&self, group: u64) -> Result<Option<u64>, Error> {
        let bytes = self.read(&self.path("restored", group).join("replaces"))?;
        Ok(bytes.and_then(|bytes| Some(u64::from_le_bytes(bytes.try_into().ok()?))))
    }

    pub(crate) fn install_restored(&self, group: u64) -> Result<(), Error> {
        let restored = self.path("restored", group);
        let moved = self.move_dir(&restored, &self.path("groups", group));
        moved.map_err(|error| Error::file("install", &restored, error))
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, Error> {
        read_if_present(&*self.disk, path, FILE_BYTES_MAX)
    }

    fn delete(&self, dir: &Path, trash: &Path) -> io::Result<()> {
        self.disk.remove_dir(trash)?;
        self.move_dir(dir, trash)?;
        self.disk.remove_dir(trash)
    }

    fn move_dir(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)?;
        [to, from]
            .iter()
            .filter_map(|path| path.parent())
            .try_for_each(|dir| self.disk.sync_dir(dir))
    }

    /// Returns a new name within `parent`, which is created if necessary.
    fn unused_dir(&self, parent: &Path) -> io::Result<PathBuf> {
        self.disk.create_dir(parent)?;
        let names = self.disk.list(parent)?;
        let last = names.iter().filter_map(|name| name.parse::<u32>().ok()).max().unwrap_or(0);
        Ok(parent.join((u64::from(last) + 1).to_string()))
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

fn read_deleted(disk: &dyn Disk, root: &Path) -> Result<BTreeSet<u64>, Error> {
    let path = root.join("restored/deleted");
    let bytes = read_if_present(disk, &path, LIST_BYTES_MAX)?.unwrap_or_default();
    let ids: Result<_, ParseIntError> =
        String::from_utf8_lossy(&bytes).split_whitespace().map(str::parse).collect();
    ids.map_err(|error| Error::file("read", &path, io::Error::other(error)))
}

fn read_if_present(disk: &dyn Disk, path: &Path, limit: usize) -> Result<Option<Vec<u8>>, Error> {
    match disk.read_file(path, limit) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::file("read", path, error)),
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
        for (operations, seed) in (0..30).flat_map(|count| (0..20).map(move |seed| (count, seed))) {
            let disk = SimDisk::default();
            for file in FILES {
                disk.replace_file(&Path::new("/host/groups/7").join(file), b"data").unwrap();
            }
            let directory = open(&disk);
            disk.fail_after(operations, Failure::Power);
            let is_done = directory.remove(7, &Departure::default()).is_ok();
            assert!(is_done || operations < 29, "the last round should not be interrupted");
            disk.cut_power(&mut Random::new(seed));

            let directory = open(&disk);
            let files = disk.paths().into_iter().filter(|path| !path.starts_with("/host/removed"));
            if directory.groups().unwrap().is_empty() {
                assert!(directory.departure(7).unwrap().is_some());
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
