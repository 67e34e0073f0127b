//! Durable state machines, which resume from their stored state and stream snapshots to lagging
//! replicas.

use std::path::Path;

use littleraft::Replica;
use littleraft::disk::{MemoryDisk, RealDisk};
use littleraft::error::StartError;
use littleraft::internal::{FatalCause, StorageError};
use littleraft::status::State;
use littleraft_test_support::copy_dir;
use tempfile::TempDir;

use crate::common::durable::{Counter, Disk};
use crate::common::log::{is_compacted, offline_log};
use crate::common::{
    VirtualTime, await_joined, prepared, stop, test_builder, test_config, timing, until,
    until_some, wait,
};

#[test]
fn durable_state_machine_applies_once_and_serves_snapshots() {
    let _time = VirtualTime::start();
    let logs: [MemoryDisk; 3] = Default::default();
    let disks: [Disk; 3] = Default::default();
    let start = |id: u64| {
        test_builder::<Counter>(id)
            .members([(1, "1"), (2, "2"), (3, "3")])
            .timing(timing())
            .config(test_config(|config| {
                config.retained_entries = Some(100);
                config.cache_bytes = 1 << 20;
            }))
            .disk(logs[id as usize - 1].clone())
            .start_any(prepared(Counter {
                padding: 1_500_000,
                ..Counter::open(&disks[id as usize - 1])
            }))
            .expect("replica should start")
    };
    let [first, second, third] = [1, 2, 3].map(start);
    [&first, &second, &third].into_iter().for_each(await_joined);
    stop([third]);
    let leader = until_some("a leader", || {
        let is_leader = |replica: &&Replica<Counter>| replica.status().state == State::Leader;
        [&first, &second].into_iter().find(is_leader)
    });
    let mut total = 0;
    // The leader postpones compaction for one election timeout, in case the third replica still
    // needs the entries.
    until("the log is compacted", || {
        for _ in 0..1_000 {
            total += 1;
            assert_eq!(wait(first.propose("+1".into())), Ok(total));
        }
        is_compacted(leader, 1)
    });
    let third = start(3);
    let counts = wait(third.read(|counter| (counter.count, counter.applied_here)));
    let (count, applied) = counts.expect("read should succeed");
    assert_eq!(count, total);
    assert!(applied < total, "the replica should have caught up from a snapshot");
    // The received snapshot is deleted once the state machine reports its durable position.
    for _ in 0..100 {
        total += 1;
        assert_eq!(wait(first.propose("+1".into())), Ok(total));
    }
    for replica in [&first, &second, &third] {
        assert_eq!(wait(replica.read(|counter| counter.count)), Ok(total));
    }
    stop([first, second, third]);
    let snapshots = offline_log(logs[2].clone(), "little-raft-3").snapshots();
    assert_eq!(snapshots.list().expect("listing should succeed"), []);
    let restarted = [start(1), start(2), start(3)];
    for replica in &restarted {
        let counts = wait(replica.read(|counter| (counter.count, counter.applied_here)));
        assert_eq!(counts, Ok((total, 0)));
    }
}

/// A durable state machine restarts without snapshots.
#[test]
fn durable_state_machine_restarts_after_compaction() {
    let _time = VirtualTime::start();
    let dir = TempDir::new().unwrap();
    let data_dir = dir.path().join("data");
    let disk = Disk::default();
    let start = || {
        test_builder::<Counter>(1)
            .members([(1, "")])
            .timing(timing())
            .config(test_config(|config| config.retained_bytes = Some(1 << 20)))
            .data_dir(&data_dir)
            .start_any(prepared(Counter::open(&disk)))
            .expect("replica should start")
    };
    let replica = start();
    for total in 1..=50 {
        assert_eq!(wait(replica.propose(vec![0; 100 << 10].into())), Ok(total));
    }
    stop([replica]);
    let replica = start();
    assert_eq!(wait(replica.propose("+1".into())), Ok(51));
    stop([replica]);

    let log = offline_log(RealDisk, &data_dir);
    assert!(log.restored().base.position.index > 1, "the log was not compacted");
    assert_eq!(log.snapshots().list().expect("listing should succeed"), []);
}

/// The log of a durable state machine retains 10,000 entries by default. These entries may take
/// more space than everything else on the disk, so the size limit must also be enforced.
#[test]
fn durable_state_machine_respects_retained_bytes() {
    let _time = VirtualTime::start();
    let replica = test_builder::<Counter>(1)
        .members([(1, "")])
        .timing(timing())
        .config(test_config(|config| config.retained_bytes = Some(1 << 20)))
        .disk(MemoryDisk::new())
        .start_any(prepared(Counter::open(&Disk::default())))
        .expect("replica should start");
    let command = vec![0; 100 << 10];
    for total in 1..=50 {
        assert_eq!(wait(replica.propose(command.clone().into())), Ok(total));
    }
    let last = replica.status().last_index;
    until("the log is compacted", || is_compacted(&replica, last - 32));
    let is_retained = |index| !is_compacted(&replica, index);
    assert!((last - 9..=last).all(is_retained));
}

#[test]
fn state_ahead_of_its_own_log_is_corruption() {
    let _time = VirtualTime::start();
    let dir = TempDir::new().unwrap();
    let disk = Disk::default();
    let log = dir.path().join("log");
    let old_log = dir.path().join("old");
    let start = |log: &Path| {
        test_builder::<Counter>(1)
            .members([(1, "")])
            .timing(timing())
            .config(test_config(|config| config.self_healing = false))
            .data_dir(log)
            .start_any(prepared(Counter::open(&disk)))
    };
    let add_one = |total| {
        let replica = start(&log).unwrap();
        assert_eq!(wait(replica.propose("+1".into())), Ok(total));
        stop([replica]);
    };
    add_one(1);
    copy_dir(&log, &old_log);
    add_one(2);

    let error = start(&old_log).map(drop).expect_err("the log should be too short");
    assert!(
        matches!(error.fatal_cause(), Some(FatalCause::Open(StorageError::Corrupt(_)))),
        "{error}"
    );
    let without_log = start(&dir.path().join("new"));
    assert!(matches!(without_log, Err(StartError::StateWithoutLog)), "{without_log:?}");
}
