//! How a replica detects that its log or its data directory has been lost.

use std::fs;
use std::path::Path;

use littleraft::internal::{FatalCause, StorageError};
use littleraft_admin::offline::inspect_cluster;
use tempfile::TempDir;

use crate::common::hosts::{FIRST, Hosts, propose};
use crate::common::{stop, until_some};

const FIRST_SEGMENT: &str = "0000000000000001.wal";

#[test]
fn zeroed_log_tail_is_detected_after_a_clean_stop() {
    let hosts = Hosts::new();
    let replica = hosts.start(hosts.initial(1, 1));
    propose(&replica, FIRST);
    stop([replica]);
    zero_from_first_command(&hosts.data(1).join(FIRST_SEGMENT));
    let error = hosts.try_start(hosts.initial(1, 1)).unwrap_err();
    assert!(
        matches!(error.fatal_cause(), Some(FatalCause::Open(StorageError::Corrupt(_)))),
        "{error}"
    );
}

/// Copying the data directory of a running replica simulates a crash under write load.
#[test]
fn zeroed_log_tail_is_detected_after_a_crash_under_load() {
    let hosts = Hosts::new();
    let replica = hosts.start(hosts.initial(1, 1));
    propose(&replica, FIRST);
    until_some("a checkpoint covers the first command", || {
        propose(&replica, "one more");
        let copy = TempDir::new().unwrap();
        let copy_file = |name: &str| fs::copy(hosts.data(1).join(name), copy.path().join(name));
        // Copy the manifest first, so that the copied segments are at least as recent as the copied
        // manifest.
        for name in ["manifest", "identity", FIRST_SEGMENT] {
            copy_file(name).unwrap();
        }
        // The second segment may not exist yet.
        let _ = copy_file("0000000000000002.wal");
        zero_from_first_command(&copy.path().join(FIRST_SEGMENT));
        let error = inspect_cluster(copy.path()).err()?;
        error.to_string().contains("synced up to").then_some(())
    });
}

fn zero_from_first_command(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let mut windows = bytes.windows(FIRST.len());
    let at = windows.position(|window| window == FIRST.as_bytes());
    bytes[at.expect("file should contain the command")..].fill(0);
    fs::write(path, bytes).unwrap();
}

/// Windows does not allow renaming a directory that has open files.
#[cfg(unix)]
#[test]
fn idle_replica_stops_when_its_directory_is_deleted_renamed_or_replaced() {
    use std::io;
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use crate::common::{Journal, VirtualTime, await_start, members, test_builder, timing, wait};

    let faults: [fn(&Path, &Path) -> io::Result<()>; 3] = [
        |data, other| fs::rename(data, other).and_then(|()| fs::remove_dir_all(other)),
        |data, other| fs::rename(data, other),
        |link, copy| {
            Command::new("cp").arg("-aL").args([link, copy]).status()?;
            assert!(copy.join("identity").exists(), "the copy has failed");
            // Renaming a symbolic link replaces the directory atomically.
            symlink(copy, link.with_extension("new"))?;
            fs::rename(link.with_extension("new"), link)
        },
    ];
    let _time = VirtualTime::start();
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("target")).unwrap();
    symlink("target", dir.path().join("2")).unwrap();
    for (number, fault) in faults.into_iter().enumerate() {
        let data = dir.path().join(number.to_string());
        let builder = test_builder(1).members(members(1)).timing(timing());
        let replica = builder.data_dir(&data).start(Journal::default).and_then(await_start);
        let replica = replica.unwrap();
        assert_eq!(wait(replica.propose(FIRST.into())), Ok(1));
        fault(&data, &data.with_extension("other")).expect("fault injection should succeed");
        let reason = until_some("the replica stops", || replica.status().stopped);
        assert!(matches!(reason.fatal_cause(), Some(FatalCause::Corrupt(_))), "{reason}");
        stop([replica]);
    }
}

/// Wine cannot delete a directory that has open files.
#[cfg(unix)]
#[test]
fn write_that_fails_in_a_missing_directory_counts_as_a_lost_disk() {
    use littleraft::disk::RealDisk;
    use littleraft::internal::Storage;
    use littleraft_core::{Identity, Write};

    let dir = TempDir::new().unwrap();
    let identity = Identity { cluster: 1, replica: 1.into(), directory_id: 1 };
    let disk = std::sync::Arc::new(RealDisk);
    let mut storage =
        Storage::open(disk, &dir.path().join("log"), Default::default(), &identity).unwrap();
    fs::remove_dir_all(dir.path()).unwrap();
    // The maintenance after the write fails to create the next segment.
    let write = Write {
        id: 1,
        hard_state: Default::default(),
        base: Some(Box::default()),
        entries: [].into(),
    };
    let error = storage.append(&write).expect_err("the log should be closed");
    assert!(matches!(error, StorageError::Corrupt(_)), "{error}");
}
