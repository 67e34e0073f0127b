//! An I/O error during the lookup of a file is not mistaken for its absence.

use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use littleraft::disk::Disk;
use littleraft::error::StartError;
use littleraft_admin::offline::Restoration;
use littleraft_admin::offline::internal::RecoveryEnv;
use littleraft_admin::offline::internal::restore_cluster_in;
use littleraft_test_support::FaultyDisk;

use crate::common::{Journal, VirtualTime, test_builder};

const DIR: &str = "/data";

/// Returns a handle to `disk` on which the lookup of `path` fails.
fn failing_at(disk: &FaultyDisk, path: &str) -> FaultyDisk {
    let mut disk = disk.clone();
    disk.inaccessible = Some(path.into());
    disk
}

#[test]
fn failed_lookup_prevents_the_start() {
    let _time = VirtualTime::start();
    for name in ["lock", "restoring"] {
        let path = Path::new(DIR).join(name).display().to_string();
        let disk = failing_at(&FaultyDisk::in_memory(), &path);
        let builder = test_builder(1).members([(1, "1")]).data_dir(DIR);
        let error = builder.disk(disk).start(Journal::default).unwrap_err();
        assert!(matches!(error, StartError::Io { .. }), "{error}");
        assert!(error.to_string().contains(&path), "{error}");
    }
}

#[test]
fn failed_lookup_prevents_a_restore() {
    let disk = FaultyDisk::in_memory();
    let env = RecoveryEnv { disk: Arc::new(failing_at(&disk, DIR)), wall: UNIX_EPOCH, random: 1 };
    let restoration = Restoration::new(1, [(1, "1")], "backup");
    let error = restore_cluster_in(&env, Path::new(DIR), &restoration).unwrap_err();
    assert!(error.to_string().contains("cannot access"), "{error}");
    assert_eq!(disk.device(Path::new(DIR)).unwrap(), None);
}

#[cfg(unix)]
#[test]
fn real_disk_distinguishes_a_missing_file_from_an_error() {
    use littleraft::disk::RealDisk;

    let dir = tempfile::tempdir().unwrap();
    let device = |name| RealDisk.device(&dir.path().join(name));
    std::fs::write(dir.path().join("file"), "").unwrap();
    std::os::unix::fs::symlink("loop", dir.path().join("loop")).unwrap();
    assert!(device("file").unwrap().is_some());
    assert_eq!(device("missing").unwrap(), None);
    assert_eq!(device("file/child").unwrap(), None);
    assert!(device("loop").is_err());
}
