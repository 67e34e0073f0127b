//! Syncs all files of a replica, which requires a different method on each operating system.

use std::fs::File;
use std::io;

use crate::files::databases::Databases;

/// Syncs all databases and staged pages. `directory` is an open handle to the replica's directory.
///
/// # Errors
/// Returns an error if a write has failed since `directory` was opened.
#[cfg(target_os = "linux")]
pub fn sync_databases(_: &Databases, directory: &File) -> io::Result<()> {
    rustix::fs::syncfs(directory)?;
    directory.sync_all()
}

#[cfg(not(target_os = "linux"))]
pub use self::portable::sync_databases;

#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    use std::io::ErrorKind;
    use std::path::Path;

    use super::*;
    use crate::files::directory::{DATABASES, STAGED, aux_path, files_with_prefix};

    /// Syncs each file separately, because `sync(2)` may return before the writes have completed.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub fn sync_databases(databases: &Databases, directory: &File) -> io::Result<()> {
        for database in databases.all() {
            // Checkpoints move pages from the WAL to the main file, so the WAL comes first.
            fsync(&aux_path(&database.stored().path, "-wal"))?;
            database.with_main_file(|file| Ok(rustix::fs::fsync(file)?))?;
        }
        for path in files_with_prefix(databases.directory(), STAGED)? {
            fsync(&path)?;
        }
        fsync(&databases.directory().join(DATABASES))?;
        // On macOS, `fsync` leaves the data in the drive's cache, which this call flushes.
        directory.sync_all()
    }

    /// Syncs a file, if it exists.
    fn fsync(path: &Path) -> io::Result<()> {
        match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            file => Ok(rustix::fs::fsync(file?)?),
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::fixtures::TestReplica;
    use crate::state::catalog::DEFAULT;

    fn is_locked(inode: u64) -> bool {
        let descriptors = fs::read_dir("/proc/self/fdinfo").expect("/proc should be mounted");
        let mut infos = descriptors.filter_map(|entry| fs::read_to_string(entry.ok()?.path()).ok());
        infos.any(|info| info.contains(&format!(":{inode} ")))
    }

    #[test]
    fn syncing_each_file_keeps_the_locks_of_sqlite() {
        let mut replica = TestReplica::new();
        assert!(replica.apply(&replica.write_to(DEFAULT, "CREATE TABLE t (a)")));
        let _open = replica.file(DEFAULT);
        let file = fs::metadata(replica.path(DEFAULT)).expect("database should exist");
        assert!(is_locked(file.ino()));

        let directory = File::open(replica.dir.path()).expect("directory should open");
        portable::sync_databases(&replica.machine.shared.databases, &directory)
            .expect("sync should succeed");
        assert!(is_locked(file.ino()));
    }
}
