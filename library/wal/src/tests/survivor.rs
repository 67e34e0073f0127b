//! Tests of quorum-loss recovery, which creates a new cluster from the last surviving replica. A
//! crash at any step must leave the directory in either the old or the new cluster.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_core::{
    Codec, Entry, EntryKind, HardState, Identity, LogId, Member, MemberId, Membership, Restored,
    Write,
};

use super::crash::files;
use super::disk::TestDisk;
use super::harness::*;
use crate::{Disk, Error, OfflineWal};

const NEW: u64 = 0xc2;

fn history() -> Vec<Write> {
    vec![write(1, 3, 1), write(4, 6, 2), write_with_base(5, 2), write(10, 3, 4)]
}

/// Returns the write that replica 2 would make if it won term 9 alone and appended a membership and
/// a command.
fn recovery_write() -> Write {
    let payload = Membership::initial([Member::voter(2, "b:2")]).to_bytes();
    let entry = Entry {
        position: LogId::new(13, 9),
        proposal: 0,
        kind: EntryKind::Membership,
        time: 99_000,
        checksum: crc32c::crc32c(&payload),
        payload,
    };
    Write {
        id: 0,
        hard_state: HardState {
            current_term: 9,
            voted_for: Some(MemberId::new(2, 7)),
            commit_index: 14,
            ..HardState::default()
        },
        base: None,
        entries: [&[entry], &write(14, 1, 9).entries[..]].concat().into(),
    }
}

fn before() -> Restored {
    model(&history())
}

fn after() -> Restored {
    model(&[&history()[..], &[recovery_write()]].concat())
}

fn written() -> Arc<TestDisk> {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    for write in &history() {
        wal.append(&[write]).expect("appends");
        wal.maintenance().expect("maintains");
    }
    drop(wal);
    disk.after_power_cut()
}

fn read(disk: &Arc<TestDisk>) -> Result<Option<OfflineWal>, Error> {
    OfflineWal::read(disk.clone(), Path::new(DIR), small())
}

fn survivor(disk: &Arc<TestDisk>) -> OfflineWal {
    let found = read(disk).expect("directory should be readable");
    found.expect("directory should contain a replica")
}

fn move_to(disk: &Arc<TestDisk>, cluster: u64, write: &Write) -> Result<(), Error> {
    let identity = Identity { cluster, ..identity() };
    survivor(disk).open()?.set_identity(&identity, &[write])
}

/// Starts a recovery, or syncs an earlier one, like the command-line tool.
fn recover(disk: &Arc<TestDisk>) -> Result<(), Error> {
    if survivor(disk).identity().cluster == NEW {
        return survivor(disk).open()?.checkpoint();
    }
    move_to(disk, NEW, &recovery_write())
}

fn check_recovered(disk: &Arc<TestDisk>, at: &str) {
    let (mut wal, recovered) = open(disk).unwrap_or_else(|error| panic!("{at}: {error}"));
    assert_eq!(recovered.identity.cluster, NEW, "{at}");
    assert_eq!(recovered.identity.directory_id, identity().directory_id);
    assert_eq!(recovered.restored, after(), "{at}");
    // The log is still writable, and the recovery's write is not repeated.
    wal.append(&[&write(15, 2, 10)]).expect("appends");
    drop(wal);
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("log should reopen");
    let all = [&history()[..], &[recovery_write(), write(15, 2, 10)]].concat();
    assert_eq!(recovered.restored, model(&all), "{at}");
}

/// Checks that the directory contains either the old cluster id and log or the new cluster id and
/// log, and that running the recovery again completes it.
fn check_atomic(disk: &Arc<TestDisk>, at: &str) {
    let image = disk.after_power_cut();
    let (_wal, recovered) = open(&image).unwrap_or_else(|error| panic!("{at}: {error}"));
    let found = (recovered.identity.cluster, recovered.restored);
    let is_old = found == (identity().cluster, before());
    assert!(is_old || found == (NEW, after()), "{at}: {found:?}");
    let again = disk.after_power_cut();
    recover(&again).unwrap_or_else(|error| panic!("{at}: {error}"));
    check_recovered(&again.after_power_cut(), at);
}

#[test]
fn recovery_is_atomic_under_a_crash_at_every_step() {
    let fault_free = written();
    fault_free.take_ops();
    recover(&fault_free).expect("recovery should succeed");
    let total = fault_free.take_ops().len();
    assert!(total > 8, "only {total} steps");
    check_recovered(&fault_free.after_power_cut(), "after completion");
    for at in 0..total {
        let disk = written();
        disk.take_ops();
        disk.fail_op(at, io::ErrorKind::Other);
        recover(&disk).expect_err("injected fault should fail the recovery");
        for (image, fault) in [(disk.after_power_cut(), "cut"), (disk.after_kill(), "kill")] {
            check_atomic(&image, &format!("{fault} at step {at}"));
        }
        for seed in 0..12 {
            check_atomic(&disk.after_tear(seed), &format!("torn {seed} at step {at}"));
        }
    }
}

#[test]
fn recovery_is_atomic_under_power_loss_at_every_byte() {
    let fault_free = written();
    let start = fault_free.written();
    recover(&fault_free).expect("recovery should succeed");
    for at in 0..fault_free.written() - start {
        let disk = written();
        disk.cut_power_after(at);
        recover(&disk).expect_err("power loss should fail the recovery");
        check_atomic(&disk.after_power_cut(), &format!("cut at byte {at}"));
        check_atomic(&disk.after_kill(), &format!("kill at byte {at}"));
    }
}

/// A killed recovery may leave its append in the page cache, where the next attempt finds it.
#[test]
fn repeated_recovery_is_durable() {
    for at in 0.. {
        let disk = written();
        disk.take_ops();
        disk.fail_op(at, io::ErrorKind::Other);
        if recover(&disk).is_ok() {
            break;
        }
        recover(&disk).expect("second attempt should succeed");
        check_recovered(&disk.after_power_cut(), &format!("step {at}"));
    }
}

#[test]
fn inspection_is_read_only_and_takes_the_lock() {
    let disk = written();
    let contents = |disk: &TestDisk| -> Vec<(PathBuf, Vec<u8>)> {
        let paths = disk.paths().into_iter();
        paths.map(|path| (path.clone(), disk.bytes(&path))).collect()
    };
    let found = contents(&disk);
    disk.take_ops();
    let offline = survivor(&disk);
    assert_eq!(*offline.restored(), before());
    assert_eq!(offline.identity().cluster, identity().cluster);
    assert!(offline.snapshots().list().expect("none").is_empty());
    let error = open(&disk).map(drop).expect_err("inspection should hold the lock");
    assert!(matches!(error, Error::Locked { .. }), "{error}");
    drop(offline);
    assert_eq!(disk.take_ops(), []);
    assert_eq!(contents(&disk), found);

    let (_running, _) = open(&disk).expect("log should open");
    let error = read(&disk).map(drop).expect_err("running replica should hold the lock");
    assert!(error.to_string().contains("in use by another"), "{error}");

    let empty = Arc::new(TestDisk::default());
    assert!(read(&empty).expect("empty directory should be readable").is_none());
    assert!(empty.paths().is_empty());
}

/// A recovered cluster can lose its majority again. A second recovery keeps the newer entries.
#[test]
fn recovered_replica_can_be_recovered_again() {
    let disk = written();
    recover(&disk).expect("recovery should succeed");
    let (mut wal, _) = open(&disk).expect("opens");
    wal.append(&[&write(15, 3, 10)]).expect("appends");
    drop(wal);
    let mut again = recovery_write();
    let entries = Arc::make_mut(&mut again.entries);
    entries[0].position = LogId::new(18, 11);
    entries[1].position = LogId::new(19, 11);
    again.hard_state.current_term = 11;
    move_to(&disk, 0xc3, &again).expect("recovery should succeed");
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.identity.cluster, 0xc3);
    let all = [&history()[..], &[recovery_write(), write(15, 3, 10), again]].concat();
    assert_eq!(recovered.restored, model(&all));
}

/// The recovery's append is the last one, so its corruption could be mistaken for a torn write.
#[test]
fn corruption_does_not_undo_a_recovery() {
    let disk = written();
    recover(&disk).expect("recovery should succeed");
    for path in files(&disk) {
        let intact = disk.bytes(&path);
        let used = intact.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        for at in 0..=used {
            let image = disk.after_kill();
            let mut bytes = intact.clone();
            bytes[at] ^= 0x55;
            image.set_bytes(&path, bytes);
            if let Ok((_, found)) = open(&image) {
                let found = (found.identity.cluster, found.restored);
                assert_eq!(found, (NEW, after()), "byte {at} of {path:?}");
            }
        }
    }
}

#[test]
fn new_cluster_id_outlives_the_segment_of_the_recovery() {
    let disk = written();
    recover(&disk).expect("recovery should succeed");
    let (mut wal, _) = open(&disk).expect("opens");
    for index in 15..100 {
        let writes = [&write(index, 1, 9), &write_with_base(index, 9)];
        wal.append(&writes).expect("appends");
        wal.maintenance().expect("maintains");
    }
    assert_eq!(survivor(&disk.after_power_cut()).identity().cluster, NEW);
}

/// A repair moves the files aside one by one. If it is interrupted, the next start must continue
/// it.
#[test]
fn partly_moved_directory_is_corrupt() {
    let disk = written();
    recover(&disk).expect("recovery should succeed");
    drop(open(&disk).expect("opens"));
    let names = crate::CorruptDirectory::read(&*disk, DIR.as_ref()).unwrap().names;
    for name in &names[..names.len() - 1] {
        let path = Path::new(DIR).join(name);
        if disk.paths().contains(&path) {
            disk.lose_file(&path);
        }
        let error = open(&disk).map(drop).expect_err("the log is incomplete");
        assert!(matches!(error, Error::Corrupt(_)), "{name}: {error}");
    }
}

/// A recovery may depend on a snapshot that was received just before the process was killed.
#[test]
fn recovery_makes_existing_snapshots_durable() {
    let disk = written();
    let found = Path::new(DIR).join("snapshots/found.snapshot");
    disk.create(&found).expect("file should be created");
    recover(&disk).expect("recovery should succeed");
    assert!(disk.after_power_cut().paths().contains(&found));
}
