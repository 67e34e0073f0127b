//! Disks that are small, full or partly unreadable.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft::error::Unavailable;
use littleraft::internal::{FatalCause, StorageError};
use littleraft::request::ProposeOptions;
use littleraft::{Builder, Context, Replica, StateMachine};
use littleraft_test_support::FaultyDisk;
use serde::{Deserialize, Serialize};

use crate::common::durable::{Counter, Disk};
use crate::common::hosts::{FIRST, Hosts, commands, propose, read};
use crate::common::{Journal, overwrite, stop, until_some, wait};

const MIB: u64 = 1 << 20;
const VALUE_BYTES: u64 = MIB / 4;

#[derive(Default, Serialize, Deserialize)]
struct Values(BTreeMap<u64, String>);

impl StateMachine for Values {
    type Command = (u64, String);
    type Response = ();

    fn apply(&mut self, (key, value): Self::Command, _: &Context) {
        self.0.insert(key, value);
    }
}

fn value() -> String {
    "x".repeat(VALUE_BYTES as usize)
}

fn start_values(hosts: &Hosts, disk: &FaultyDisk) -> Replica<Values> {
    let builder = hosts.initial(1, 1).disk(disk.clone());
    hosts.track(builder.start(Values::default).unwrap())
}

fn put(replica: &Replica<Values>, key: u64) {
    until_some("disk space", || wait(replica.propose((key, value()))).ok());
}

fn journal_on(hosts: &Hosts, disk: &FaultyDisk) -> Builder<Journal> {
    hosts.initial(1, 1).disk(disk.clone())
}

fn with_two_snapshots(hosts: &Hosts) -> (Replica<Journal>, FaultyDisk) {
    let disk = FaultyDisk::limited(hosts.data(1), 30 * MIB);
    let replica = hosts.start(journal_on(hosts, &disk));
    for command in [FIRST, "second"] {
        propose(&replica, command);
        wait(replica.take_snapshot()).unwrap();
    }
    assert_eq!(hosts.snapshots(1).len(), 2);
    (replica, disk)
}

#[test]
fn state_of_constant_size_never_fills_the_disk() {
    for (keys, capacity) in [(1, 12 * MIB), (32, 40 * MIB)] {
        let hosts = Hosts::new();
        let disk = FaultyDisk::limited(hosts.data(1), capacity);
        let replica = start_values(&hosts, &disk);
        for number in 0..2 * capacity / VALUE_BYTES {
            put(&replica, number % keys);
        }
        stop([replica]);
        assert_eq!(read(&start_values(&hosts, &disk), |values| values.0.len() as u64), keys);
    }
}

#[test]
fn writes_during_a_slow_snapshot_leave_room_for_it() {
    let hosts = Hosts::tcp();
    let disk = FaultyDisk::limited(hosts.data(1), 32 * MIB);
    let replica = start_values(&hosts, &disk);
    let stall = disk.snapshot_gate.lock();
    let options = ProposeOptions::new().timeout(Duration::from_secs(1));
    let mut keys = (0..16).cycle();
    until_some("the log is full", || {
        let result = wait(replica.propose_with((keys.next()?, value()), options));
        (result.err()? == Unavailable::DiskFull.into()).then_some(())
    });
    drop(stall);
    keys.take(32).for_each(|key| put(&replica, key));
}

#[test]
fn write_that_finds_the_disk_full_frees_space() {
    let hosts = Hosts::new();
    let disk = FaultyDisk::limited(hosts.data(1), 100 * MIB);
    let replica = start_values(&hosts, &disk);
    for _ in 0..40 {
        put(&replica, 0);
    }
    wait(replica.take_snapshot()).unwrap();
    disk.fill();
    // The command exceeds the preallocated segments, so nothing is applied before it.
    wait(replica.propose((0, value().repeat(12)))).unwrap();
}

#[test]
fn durable_state_is_synced_before_its_log_fills_the_disk() {
    let hosts = Hosts::new();
    let disk = FaultyDisk::limited(hosts.data(1), 30 * MIB);
    let state = Disk::default();
    let start = || {
        let state = state.clone();
        let builder = hosts.initial(1, 1).disk(disk.clone());
        hosts.track(builder.start_any(move || Counter::buffered(&state)).unwrap())
    };
    let replica = start();
    let write = || until_some("disk space", || wait(replica.propose(value().into())).ok());
    let mut count = 0;
    for _ in 0..200 {
        count = write();
    }
    stop([replica]);
    assert_eq!(read(&start(), |counter| counter.count), count);
}

#[test]
fn older_snapshot_and_its_log_are_kept_if_the_newest_is_corrupt() {
    let hosts = Hosts::new();
    let (replica, disk) = with_two_snapshots(&hosts);
    let newest = &hosts.snapshots(1)[1];
    // This is the end of the content, which only a complete read verifies.
    overwrite(newest, newest.metadata().unwrap().len() - 56, b"????");
    disk.fill();
    propose(&replica, "third");
    hosts.await_report(1, "cannot free disk space");
    stop([replica]);
    assert_eq!(commands(&hosts.start(journal_on(&hosts, &disk))), [FIRST, "second", "third"]);
}

#[test]
fn replica_restarts_on_a_full_disk() {
    let hosts = Hosts::new();
    let (replica, disk) = with_two_snapshots(&hosts);
    stop([replica]);
    disk.fill();
    assert_eq!(commands(&hosts.start(journal_on(&hosts, &disk))), [FIRST, "second"]);
}

#[test]
fn replica_restarts_with_one_unreadable_snapshot() {
    for unreadable in 0..2 {
        let hosts = Hosts::new();
        let (replica, mut disk) = with_two_snapshots(&hosts);
        stop([replica]);
        disk.unreadable = Some(hosts.snapshots(1).remove(unreadable));
        assert_eq!(commands(&hosts.start(journal_on(&hosts, &disk))), [FIRST, "second"]);
    }
}

#[test]
fn only_snapshot_is_kept_while_it_is_unreadable() {
    let hosts = Hosts::new();
    let (replica, mut disk) = with_two_snapshots(&hosts);
    stop([replica]);
    std::fs::remove_file(&hosts.snapshots(1)[0]).unwrap();
    disk.unreadable = hosts.snapshots(1).pop();
    let error = hosts.try_start(journal_on(&hosts, &disk)).unwrap_err();
    assert!(
        matches!(error.fatal_cause(), Some(FatalCause::Open(StorageError::Fatal(_)))),
        "{error}"
    );
    disk.unreadable = None;
    assert_eq!(commands(&hosts.start(journal_on(&hosts, &disk))), [FIRST, "second"]);
}
