//! Keeps a host from starting empty in a directory that is not the intended one.

use std::io;
use std::path::{Path, PathBuf};

use littleraft::disk::{Disk, RealDisk};
use littleraft::internal::{FatalCause, is_mount_point};
use littleraft_wal::Wal;

use crate::error::Error;

/// Records next to `root` whether it is a mount point, and fails if its volume is missing.
pub(crate) fn check_volume(disk: &dyn Disk, root: &Path) -> Result<(), Error> {
    let marker = root.with_added_extension("volume");
    let failed = |error| Error::file("start in", root, error);
    let is_mounted = is_mount_point(disk, root).map_err(|error| failed(io::Error::other(error)))?;
    let recorded = match (disk.device(&marker).map_err(failed)?.is_some(), is_mounted) {
        (false, true) => disk.replace_file(&marker, &[]),
        // The data was moved deliberately.
        (true, false) if has_groups(disk, root) => disk.remove(&marker),
        (true, false) => {
            let cause = FatalCause::NotMounted { dir: root.into(), member_file: marker };
            return Err(Error::io("cannot start", io::Error::other(cause)));
        }
        _ => Ok(()),
    };
    // The parent may be read-only, as in a container.
    if let Err(error) = recorded {
        tracing::warn!(%error, "cannot record in {} whether a volume is mounted", marker.display());
    }
    Ok(())
}

/// Fails if `root` is new to a host, but has a single replica, or files that a host would delete.
pub(crate) fn check_no_other_data(root: &Path) -> Result<(), Error> {
    let exists = |name: &&str| matches!(RealDisk.device(&root.join(name)), Ok(Some(_)));
    match ["identity", "journal", "trash"].into_iter().find(exists) {
        Some(name) if !exists(&"groups") && !exists(&"restored") => {
            let text = format!(
                "its `{name}` belongs to a single replica or to another program; give the host a \
                 directory of its own"
            );
            Err(Error::file("start in", root, io::Error::other(text)))
        }
        _ => Ok(()),
    }
}

/// Fails if a host would start empty, because its groups were restored above or inside its `root`.
pub(crate) fn check_no_restore_nearby(disk: &dyn Disk, root: &Path) -> Result<(), Error> {
    let list = |dir: PathBuf| {
        disk.list(&dir).unwrap_or_default().into_iter().map(move |name| dir.join(name))
    };
    let has_restore = |dir: &PathBuf| {
        // The restore of a single group would end that group wherever it runs.
        let is_of_host = |group: PathBuf| {
            matches!(Wal::identity(disk, &group.join("data")), Ok(Some(_)))
                && matches!(disk.device(&group.join("replaces")), Ok(None))
        };
        list(dir.join("restored")).any(is_of_host)
    };
    if has_groups(disk, root) {
        return Ok(());
    }
    let mut nearby = root.ancestors().skip(1).map(PathBuf::from).chain(list(root.into()));
    nearby.find(has_restore).map_or(Ok(()), |other| {
        let restored = other.join("restored");
        let text = format!(
            "its groups were restored into {}; move that directory here",
            restored.display()
        );
        Err(Error::file("start empty in", root, io::Error::other(text)))
    })
}

fn has_groups(disk: &dyn Disk, root: &Path) -> bool {
    let has_entries = |name| disk.list(&root.join(name)).is_ok_and(|names| !names.is_empty());
    has_entries("groups") || has_entries("restored")
}

#[cfg(test)]
mod tests {
    use littleraft_testing::internal::disk::{LOG_DIR, SimDisk};

    use super::*;

    #[test]
    fn host_refuses_to_start_without_its_volume() {
        let disk = SimDisk::default();
        let open = || check_volume(&disk, LOG_DIR.as_ref());
        disk.set_mounted(true);
        disk.create(&Path::new(LOG_DIR).join("groups/7/data.member")).unwrap();
        open().unwrap();
        let volume = disk.detach(&[LOG_DIR]);
        disk.set_mounted(false);
        let error = open().unwrap_err().to_string();
        assert!(error.contains("not mounted now") && error.contains("/replica.volume"), "{error}");

        // The operator has copied the data to the parent's file system.
        disk.attach(&volume);
        open().unwrap();
        disk.detach(&[LOG_DIR]);
        open().unwrap();
    }
}
