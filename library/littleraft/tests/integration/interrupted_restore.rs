//! A durable state machine may store a snapshot's data in `restore`, and crash before `commit`.

use std::fs;
use std::sync::Arc;

use littleraft::disk::RealDisk;
use littleraft::internal::{Storage, persisted_meta};
use littleraft_core::{Identity, SnapshotMeta};
use littleraft_wal::Options;

use crate::common::hosts::Hosts;
use crate::common::store::{Mode, Record, total};
use crate::common::{stop, wait};

/// Leaves a sole member as such a crash does, with a log that also has the snapshot's entries.
fn crash_after_restore(hosts: &Hosts) {
    let replica = hosts.start_store(hosts.initial(1, 1));
    assert_eq!(wait(replica.propose(1)), Ok(1));
    let before = wait(replica.read(|store| store.current.clone())).unwrap();
    assert_eq!(wait(replica.propose(10)), Ok(11));
    let mut snapshot = wait(replica.export_snapshot()).unwrap();
    stop([replica]);

    let mut store = hosts.open_store(1, Mode::PerCommand);
    let (base, _) = persisted_meta(&store, &SnapshotMeta::default()).unwrap();
    assert_eq!(base.position, snapshot.position);
    let unused = Identity { cluster: 0, replica: 1.into(), directory_id: 1 };
    let storage = Storage::open(Arc::new(RealDisk), &hosts.data(1), Options::default(), &unused);
    storage.unwrap().files.save(&base, &mut snapshot).unwrap();
    store.current = Record { total: 11, applied: 0, ..before };
    store.write().unwrap();
}

#[test]
fn restore_is_repeated_although_the_log_reaches_the_snapshot() {
    let hosts = Hosts::new();
    crash_after_restore(&hosts);
    assert_eq!(total(&hosts.start_store(hosts.initial(1, 1))), 11);
}

#[test]
fn log_is_not_replayed_if_the_snapshot_is_corrupt() {
    let hosts = Hosts::new();
    crash_after_restore(&hosts);
    fs::write(&hosts.snapshots(1)[0], "corrupt").unwrap();
    for _ in 0..2 {
        let error = hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand).unwrap_err();
        assert!(error.to_string().contains("may already contain its data"), "{error}");
        hosts.assert_data_is_kept(1);
    }
}
