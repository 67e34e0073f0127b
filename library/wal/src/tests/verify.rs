//! Tests of corruption that is found and removed while the log is open.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use little_raft_core::{LogId, SnapshotMeta, Write};

use super::disk::TestDisk;
use super::harness::*;
use crate::segment::segment_path;
use crate::{CorruptSegment, OpenError, SnapshotStore, Wal};

/// Returns a log with `count` appends of three entries each.
pub(super) fn log_of(count: u64) -> (Arc<TestDisk>, Wal, Vec<Write>) {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let writes: Vec<_> = (0..count).map(|at| write(3 * at + 1, 3, 1)).collect();
    for write in &writes {
        wal.append(&[write]).expect("appends");
        wal.maintenance().expect("maintains");
    }
    wal.checkpoint().expect("checkpoints");
    (disk, wal, writes)
}

pub(super) fn segment(number: u64) -> PathBuf {
    segment_path(Path::new(DIR), number)
}

pub(super) fn flip(disk: &TestDisk, path: &Path, offset: usize) {
    let mut bytes = disk.bytes(path);
    bytes[offset] ^= 1;
    disk.set_bytes(path, bytes);
}

fn verify(wal: &Wal) -> Option<CorruptSegment> {
    wal.reader().verify(&mut |_| true).expect("reads")
}

#[test]
fn verification_agrees_with_crash_recovery() {
    for number in [1, 2] {
        // An odd step reaches every position within a word.
        for offset in (0..2 << 10).step_by(3) {
            let (disk, wal, _) = log_of(10);
            flip(&disk, &segment(number), offset);
            let is_rejected = open(&disk.after_kill()).is_err();
            let found = verify(&wal).map(|found| found.corruption.file);
            let expected = is_rejected.then(|| segment(number));
            assert_eq!(found, expected, "byte {offset} of segment {number}");
        }
    }
}

#[test]
fn deleted_segment_is_reported() {
    let (disk, wal, _) = log_of(10);
    disk.lose_file(&segment(1));
    assert_eq!(
        verify(&wal).expect("is corrupt").corruption.file,
        segment(1)
    );
}

#[test]
fn corrupt_segment_is_deleted_by_compaction_to_its_last_index() {
    let (disk, mut wal, mut writes) = log_of(30);
    flip(&disk, &segment(1), 100);
    flip(&disk, &segment(2), 100);
    let found = verify(&wal).expect("is corrupt");
    assert_eq!(found.corruption.file, segment(2));
    for (index, is_deleted) in [(found.last_index - 1, false), (found.last_index, true)] {
        writes.push(write_with_base(index, 1));
        wal.append(&[&write_with_base(index, 1)]).expect("appends");
        wal.maintenance().expect("maintains");
        assert_eq!(verify(&wal).is_none(), is_deleted);
    }
    let is_recycled = |path: &PathBuf| path.extension().is_some_and(|end| end == "recycled");
    assert!(!disk.paths().iter().any(is_recycled));
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.restored, model(&writes));
}

#[test]
fn idle_log_leaves_a_corrupt_segment_and_keeps_its_vote() {
    let (disk, mut wal, mut writes) = log_of(1);
    writes.push(write_with_base(3, 1));
    wal.append(&[&writes[1]]).expect("appends");
    flip(&disk, &segment(1), 100);
    assert_eq!(verify(&wal).expect("is corrupt").last_index, 0);
    wal.append(&[]).expect("appends");
    wal.maintenance().expect("maintains");
    assert_eq!(verify(&wal), None);
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.restored, model(&writes));
}

#[test]
fn full_disk_delays_the_new_segment_but_not_the_writes() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    wal.append(&[&write(1, 1, 1)]).expect("appends");
    disk.set_room(Some(0));
    flip(&disk, &segment(1), 100);
    assert_eq!(verify(&wal).expect("is corrupt").last_index, 1);
    wal.append(&[&write(2, 1, 1)]).expect("appends");
    disk.set_room(None);
    wal.append(&[&write(3, 1, 1)]).expect("appends");
    assert_eq!(verify(&wal).expect("is corrupt").last_index, 2);
}

#[test]
fn crash_during_a_repair_leaves_the_log_complete_or_reported_as_corrupt() {
    for operation in 0.. {
        let (disk, mut wal, mut writes) = log_of(2);
        flip(&disk, &segment(1), 100);
        let last = verify(&wal).expect("is corrupt").last_index;
        writes.extend([write_with_base(last, 1), write(last + 1, 1, 1)]);
        disk.take_ops();
        disk.fail_op(operation, io::ErrorKind::Other);
        let appended = wal.append(&[&writes[2], &writes[3]]);
        let is_finished = appended.and_then(|_| wal.maintenance()).is_ok();
        for crashed in [
            disk.after_power_cut(),
            disk.after_kill(),
            disk.after_tear(1),
        ] {
            match open(&crashed) {
                Ok((_, recovered)) => assert_eq!(recovered.restored, model(&writes)),
                Err(OpenError::Corrupt(corruption)) if !is_finished => {
                    assert_eq!(corruption.file, segment(1));
                }
                Err(error) => panic!("operation {operation}: {error}"),
            }
        }
        if disk.take_ops().len() <= operation {
            assert!(is_finished && operation > 4);
            break;
        }
    }
}

#[test]
fn new_snapshot_displaces_a_corrupt_one_instead_of_an_intact_one() {
    // The offsets are in the trailer and in the content.
    for from_end in [1, 30] {
        let disk = Arc::new(TestDisk::default());
        let store = SnapshotStore::open(disk.clone(), Path::new(DIR), 1).expect("opens");
        let [first, second, third] = [1, 2, 3].map(|index| LogId::new(index, 1));
        let save = |position| {
            let base = SnapshotMeta {
                position,
                ..SnapshotMeta::default()
            };
            let mut writer = store.begin(&base).expect("begins");
            writer.write(&[7; 100]).expect("writes");
            writer.finish().expect("finishes");
        };
        save(first);
        save(second);
        let path = disk.paths().into_iter().max().expect("has a snapshot");
        flip(&disk, &path, disk.bytes(&path).len() - from_end);
        let opened = store.at(second).map_err(io::Error::other);
        let read = opened.and_then(|mut reader| reader.read_to_end(&mut Vec::new()));
        assert!(read.is_err());
        save(third);
        assert_eq!(store.list().expect("lists"), [first, third]);
    }
}
