//! Tests of quorum-loss recovery, which creates a new cluster from the last surviving replica. A
//! crash at any step must leave the directory in either the old or the new cluster.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_core::{
    Codec, Entry, EntryKind, HardState, LogId, Member, MemberId, Membership, Restored, Write,
};

use super::disk::TestDisk;
use super::harness::*;
use crate::recovery_plan::Plan;
use crate::{Disk, OfflineWal, OpenError, Rewrite};

const NEW: u64 = 0xc2;

fn history() -> Vec<Write> {
    vec![
        write(1, 3, 1),
        write(4, 6, 2),
        write_with_base(5, 2),
        write(10, 3, 4),
    ]
}

/// Returns the write that replica 2 would make if it won term 9 alone and appended a membership and
/// a command.
fn alone() -> Write {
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
        number: 0,
        hard_state: HardState {
            term: 9,
            vote: Some(MemberId::new(2, 7)),
            committed: 14,
            ..HardState::default()
        },
        base: None,
        entries: [&[entry], &write(14, 1, 9).entries[..]].concat().into(),
    }
}

fn rewrite() -> Rewrite {
    Rewrite {
        cluster: NEW,
        write: alone(),
    }
}

fn before() -> Restored {
    model(&history())
}

fn after() -> Restored {
    model(&[&history()[..], &[alone()]].concat())
}

fn written() -> Arc<TestDisk> {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    for write in &history() {
        wal.append(&[write]).expect("appends");
        wal.maintenance().expect("upkeep");
    }
    drop(wal);
    disk.after_power_cut()
}

fn read(disk: &Arc<TestDisk>) -> Result<Option<OfflineWal>, OpenError> {
    OfflineWal::read(disk.clone(), Path::new(DIR), small())
}

fn survivor(disk: &Arc<TestDisk>) -> OfflineWal {
    let found = read(disk).expect("directory should be readable");
    found.expect("directory should contain a replica")
}

/// Completes an unfinished recovery or starts a new one, like the command-line tool.
fn recover(disk: &Arc<TestDisk>) -> Result<(), OpenError> {
    match survivor(disk) {
        unfinished if unfinished.is_unfinished() => unfinished.finish(),
        done if done.is_recovered() => Ok(()),
        other => other.rewrite(rewrite()),
    }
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
    let all = [&history()[..], &[alone(), write(15, 2, 10)]].concat();
    assert_eq!(recovered.restored, model(&all), "{at}");
}

/// Checks that the directory contains either the old cluster id and log or the new cluster id and
/// log, and that running the recovery again completes it.
fn check_whole(disk: &Arc<TestDisk>, at: &str) {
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
fn p59_recovery_is_atomic_under_a_crash_at_every_step() {
    let whole = written();
    whole.take_ops();
    recover(&whole).expect("recovery should succeed");
    let total = whole.take_ops().len();
    assert!(total > 8, "only {total} steps");
    check_recovered(&whole.after_power_cut(), "after completion");
    for at in 0..total {
        let disk = written();
        disk.take_ops();
        disk.fail_op(at, io::ErrorKind::Other);
        recover(&disk).expect_err("injected fault should fail the recovery");
        for (image, how) in [(disk.after_power_cut(), "cut"), (disk.after_kill(), "kill")] {
            check_whole(&image, &format!("{how} at step {at}"));
        }
        for seed in 0..12 {
            check_whole(&disk.after_tear(seed), &format!("torn {seed} at step {at}"));
        }
    }
}

#[test]
fn p59_recovery_is_atomic_under_power_loss_at_every_byte() {
    let whole = written();
    let began = whole.written();
    recover(&whole).expect("recovery should succeed");
    for at in 0..whole.written() - began {
        let disk = written();
        disk.cut_power_after(at);
        recover(&disk).expect_err("power loss should fail the recovery");
        check_whole(&disk.after_power_cut(), &format!("cut at byte {at}"));
        check_whole(&disk.after_kill(), &format!("kill at byte {at}"));
    }
}

/// Startup completes an interrupted recovery, and may itself crash at any step.
#[test]
fn p59_startup_completes_an_interrupted_recovery() {
    let half = written();
    half.take_ops();
    recover(&half).expect("recovery should succeed");
    let ops = half.take_ops();
    let is_named = |op: &super::disk::Op| matches!(op, super::disk::Op::Rename(_, to) if to.ends_with("recovered"));
    let named = ops
        .iter()
        .position(is_named)
        .expect("plan should be renamed into place");
    let cut_short = || {
        let disk = written();
        disk.take_ops();
        // The rename is durable one step later.
        disk.fail_op(named + 2, io::ErrorKind::Other);
        recover(&disk).expect_err("injected fault should fail the recovery");
        disk.after_power_cut()
    };
    let unfinished = survivor(&cut_short());
    assert!(unfinished.is_unfinished());
    assert_eq!(unfinished.identity().cluster, NEW);
    assert_eq!(*unfinished.restored(), before());
    drop(unfinished);

    let disk = cut_short();
    disk.take_ops();
    drop(open(&disk).expect("log should open"));
    for at in 0..disk.take_ops().len() {
        let disk = cut_short();
        disk.take_ops();
        disk.fail_op(at, io::ErrorKind::Other);
        drop(open(&disk));
        check_recovered(&disk.after_power_cut(), &format!("cut at step {at}"));
    }
}

#[test]
fn inspection_is_read_only_and_takes_the_lock() {
    let disk = written();
    let files = |disk: &TestDisk| -> Vec<(PathBuf, Vec<u8>)> {
        let paths = disk.paths().into_iter();
        paths
            .map(|path| (path.clone(), disk.bytes(&path)))
            .collect()
    };
    let found = files(&disk);
    disk.take_ops();
    let looked_at = survivor(&disk);
    assert_eq!(*looked_at.restored(), before());
    assert_eq!(looked_at.identity().cluster, identity().cluster);
    assert!(!looked_at.is_recovered() && !looked_at.is_unfinished());
    assert!(looked_at.snapshots().list().expect("none").is_empty());
    let error = open(&disk)
        .map(drop)
        .expect_err("inspection should hold the lock");
    assert!(matches!(error, OpenError::Locked { .. }), "{error}");
    drop(looked_at);
    assert_eq!(disk.take_ops(), []);
    assert_eq!(files(&disk), found);

    let (_running, _) = open(&disk).expect("log should open");
    let error = read(&disk)
        .map(drop)
        .expect_err("running replica should hold the lock");
    assert!(error.to_string().contains("in use by another"), "{error}");

    let empty = Arc::new(TestDisk::default());
    assert!(
        read(&empty)
            .expect("empty directory should be readable")
            .is_none()
    );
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
    let mut again = rewrite();
    again.cluster = 0xc3;
    let entries = Arc::make_mut(&mut again.write.entries);
    entries[0].position = LogId::new(18, 11);
    entries[1].position = LogId::new(19, 11);
    again.write.hard_state.term = 11;
    let expected = again.write.clone();
    survivor(&disk)
        .rewrite(again)
        .expect("recovery should succeed");
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.identity.cluster, 0xc3);
    let all = [&history()[..], &[alone(), write(15, 3, 10), expected]].concat();
    assert_eq!(recovered.restored, model(&all));
}

#[test]
fn corrupt_newer_or_foreign_plan_is_rejected() {
    let disk = written();
    recover(&disk).expect("recovery should succeed");
    let path = PathBuf::from(DIR).join("recovered");
    let sound = disk.bytes(&path);
    for at in 0..sound.len() {
        let image = disk.after_kill();
        let mut rotten = sound.clone();
        rotten[at] ^= 0x55;
        image.set_bytes(&path, rotten);
        let error = open(&image).map(drop).expect_err("plan should be rejected");
        assert!(
            matches!(
                error,
                OpenError::Corrupt(_) | OpenError::FormatMismatch { .. }
            ),
            "byte {at}: {error}"
        );
        let error = read(&image).map(drop).expect_err("plan should be rejected");
        let message = error.to_string();
        assert!(message.contains("recovered"), "byte {at}: {message}");
    }
    let mut anothers = sound;
    anothers[24] ^= 1;
    let checksum = crc32c::crc32c(&anothers[16..]);
    anothers[12..16].copy_from_slice(&checksum.to_le_bytes());
    disk.set_bytes(&path, anothers);
    let error = open(&disk).map(drop).expect_err("plan should be rejected");
    assert!(
        error.to_string().contains("another data directory"),
        "{error}"
    );
}

/// A repair moves the files aside one by one. If it is interrupted, the next start must continue it.
#[test]
fn partly_moved_directory_is_corrupt() {
    let disk = written();
    recover(&disk).expect("recovery should succeed");
    drop(open(&disk).expect("opens"));
    let names = crate::CorruptDirectory::read(&*disk, DIR.as_ref())
        .unwrap()
        .names;
    for name in &names[..names.len() - 1] {
        let path = Path::new(DIR).join(name);
        if disk.paths().contains(&path) {
            disk.lose_file(&path);
        }
        let error = open(&disk).map(drop).expect_err("the log is incomplete");
        assert!(matches!(error, OpenError::Corrupt(_)), "{name}: {error}");
    }
}

/// Corruption can destroy the newest batch before a checkpoint covers it. The recovery then cannot
/// be completed, and the log must be reported as corrupt.
#[test]
fn plan_without_its_log_is_corruption() {
    let recovered = written();
    recover(&recovered).expect("recovers");
    let plan = recovered.bytes(&Path::new(DIR).join("recovered"));
    let disk = Arc::new(TestDisk::default());
    drop(open(&disk).expect("opens"));
    let path = Path::new(DIR).join("recovered");
    drop(crate::Disk::create(&*disk, &path).expect("file should be created"));
    disk.set_bytes(&path, plan);
    let error = open(&disk)
        .map(drop)
        .expect_err("plan without its log should be rejected");
    assert!(matches!(error, OpenError::Corrupt(_)), "{error}");
    assert!(error.to_string().contains("recovered"), "{error}");
}

/// If a plan has no entries, startup cannot detect that its write is already in the log, and would
/// repeat the write and overwrite newer entries.
#[test]
fn p59_plan_without_entries_is_corruption() {
    let disk = written();
    recover(&disk).expect("recovery should succeed");
    let recovered = survivor(&disk).identity();
    let plan = Plan {
        cluster: NEW,
        write: Write {
            entries: [].into(),
            ..alone()
        },
    };
    plan.store(&*disk, Path::new(DIR), &recovered)
        .expect("plan should be stored");
    let Err(OpenError::Corrupt(corruption)) = open(&disk) else {
        panic!("expected a corruption error");
    };
    assert!(
        corruption.to_string().contains("without entries"),
        "{corruption}"
    );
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
