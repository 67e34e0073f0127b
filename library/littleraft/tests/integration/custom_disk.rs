//! Replicas whose files are on a custom disk.

use std::path::Path;

use littleraft::Builder;
use littleraft::disk::{Disk, MemoryDisk};
use littleraft::error::StartError;
use littleraft::internal::{FatalCause, StorageError};
use littleraft::raw::RawStateMachine;
use littleraft::transport::MemoryCluster;
use littleraft_test_support::{FaultyDisk, Watchdog};
use tempfile::TempDir;

use crate::common::durable::{self, Counter};
use crate::common::hosts::{FIRST, await_healthy, commands};
use crate::common::{
    Journal, Journals, VirtualTime, await_joined, start_failure, stop, test_builder, timing, wait,
};

fn alone<M: RawStateMachine>(disk: impl Disk) -> Builder<M> {
    test_builder(1).members([(1, "")]).disk(disk)
}

#[test]
fn replica_restarts_on_a_memory_disk_without_real_files() {
    let _time = VirtualTime::start();
    let disk = MemoryDisk::new();
    for count in 1..=2 {
        let replica = alone(disk.clone()).start(Journal::default).unwrap();
        assert_eq!(wait(replica.propose(FIRST.into())), Ok(count));
        stop([replica]);
    }
    assert!(!Path::new("little-raft-1").exists());
}

#[test]
fn stopped_replica_closes_its_files() {
    let _watchdog = Watchdog::start();
    let disk = FaultyDisk::in_memory();
    // Only on threads could the result of `stop` overtake the workers.
    let builder = alone(disk.clone()).cluster(MemoryCluster::new().link(1));
    let replica = builder.start(Journal::default).unwrap();
    assert_eq!(wait(replica.propose(FIRST.into())), Ok(1));
    assert_ne!(disk.open_files(), 0);
    wait(replica.stop()).expect("replica should stop cleanly");
    assert_eq!(disk.open_files(), 0);
}

#[test]
fn layout_is_checked_on_the_custom_disk() {
    let _time = VirtualTime::start();
    let disk = MemoryDisk::new();
    let start = || alone(disk.clone()).data_dir("data").start(Journal::default);
    let file = Path::new("data/members");
    disk.create_dir(Path::new("data")).unwrap();
    disk.replace_file(file, b"application data").unwrap();
    assert!(matches!(start(), Err(StartError::Config(_))));

    // In the directory of an existing replica, such a file is a corrupt member file.
    disk.remove(file).unwrap();
    stop([start().unwrap()]);
    disk.replace_file(file, b"corrupt").unwrap();
    start().expect("replica should restart");
}

#[test]
fn stop_marker_is_read_from_the_custom_disk() {
    let _time = VirtualTime::start();
    let disk = MemoryDisk::new();
    disk.create_dir(Path::new("data")).unwrap();
    disk.replace_file(Path::new("data/diverged"), b"5").unwrap();
    let started = alone(disk).data_dir("data").start(Journal::default);
    assert!(matches!(start_failure(&started), FatalCause::Blocked { .. }), "{started:?}");
}

#[test]
fn in_memory_state_machine_is_repaired() {
    let mut cluster = Journals::new(3);
    assert_eq!(wait(cluster.at(3).propose(FIRST.into())), Ok(1));
    cluster.kill(3);
    let manifest = Path::new("little-raft-3/manifest");
    cluster.disks[2].replace_file(manifest, b"corrupt").unwrap();
    let third = cluster.builder(3).start(Journal::default).unwrap();
    await_healthy(&third);
    assert!(third.status().repair.is_some());
    assert_eq!(commands(&third), [FIRST]);
}

#[test]
fn durable_state_machine_is_not_repaired() {
    let _time = VirtualTime::start();
    let dir = TempDir::new().unwrap();
    let disk = MemoryDisk::new();
    let start = |id: u64| {
        test_builder(id)
            .members([(1, "1"), (2, "2"), (3, "3")])
            .timing(timing())
            .data_dir(dir.path().join(id.to_string()))
            .disk(disk.clone())
            .start_durable(|_| Ok(Counter::open(&durable::Disk::default())))
    };
    let [_first, _second, third] = [1, 2, 3].map(|id| start(id).unwrap());
    await_joined(&third);
    stop([third]);
    let manifest = dir.path().join("3/manifest");
    assert!(dir.path().join("3/state").is_dir() && !manifest.exists());
    disk.replace_file(&manifest, b"corrupt").unwrap();
    let started = start(3);
    assert!(
        matches!(start_failure(&started), FatalCause::Open(StorageError::Corrupt(_))),
        "{started:?}"
    );
}
