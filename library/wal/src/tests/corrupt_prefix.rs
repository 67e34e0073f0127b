//! Tests of corrupt entries that are dropped while the log is closed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_core::{Identity, Restored, Write};

use super::disk::TestDisk;
use super::harness::*;
use crate::segment::segment_name;
use crate::{Error, Wal, drop_corrupt_prefix};

/// Returns a log with `count` appends of three entries each.
fn log_of(count: u64) -> (Arc<TestDisk>, Wal, Vec<Write>) {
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

fn segment(number: u64) -> PathBuf {
    Path::new(DIR).join(segment_name(number))
}

fn flip(disk: &TestDisk, path: &Path, offset: usize) {
    let mut bytes = disk.bytes(path);
    bytes[offset] ^= 1;
    disk.set_bytes(path, bytes);
}

const APPLIED: u64 = 35;

/// Returns a log that ends with a truncation and a vote, and its contents after the compaction.
fn closed_log() -> (Arc<TestDisk>, Restored) {
    let (disk, mut wal, mut writes) = log_of(14);
    for write in [write(40, 2, 2), write(40, 0, 3)] {
        wal.append(&[&write]).unwrap();
        writes.push(write);
    }
    wal.checkpoint().unwrap();
    writes.push(Write { base: write_with_base(APPLIED, 1).base, ..write(40, 0, 3) });
    (disk.after_kill(), model(&writes))
}

fn compact(disk: &TestDisk, index: u64, term: u64) -> Result<bool, Error> {
    let state = write_with_base(index, term).base.unwrap();
    drop_corrupt_prefix(disk, Path::new(DIR), identity().directory_id, &state)
}

#[test]
fn vote_and_later_entries_are_never_lost() {
    let (intact, expected) = closed_log();
    let mut dropped = 0;
    let mut rejected = 0;
    for path in intact.paths().iter().filter(|path| path.extension() == Some("wal".as_ref())) {
        for offset in (0..intact.bytes(path).len()).step_by(3) {
            let disk = intact.after_kill();
            flip(&disk, &segment(1), 200);
            flip(&disk, path, offset);
            if compact(&disk, APPLIED, 1).unwrap() {
                dropped += 1;
                assert_eq!(open(&disk).unwrap().1.restored, expected, "{path:?} at {offset}");
            } else {
                rejected += 1;
                assert_ne!(*path, segment(1), "byte {offset} precedes the state");
            }
        }
    }
    assert!(dropped > 500 && rejected > 100, "{dropped}, {rejected}");
}

#[test]
fn state_must_be_in_the_intact_part_of_a_corrupt_log() {
    let (disk, _) = closed_log();
    assert!(!compact(&disk, APPLIED, 1).unwrap());
    disk.lose_file(&segment(1));
    for (index, term) in [(2, 1), (APPLIED, 2), (42, 1), (50, 2)] {
        assert!(!compact(&disk, index, term).unwrap(), "{index}@{term}");
    }
    assert!(compact(&disk, APPLIED, 1).unwrap());
}

#[test]
fn interrupted_compaction_is_repeated() {
    let (corrupt, expected) = closed_log();
    flip(&corrupt, &segment(1), 200);
    for bytes in (0..).step_by(61) {
        let disk = corrupt.after_kill();
        disk.cut_power_after(bytes);
        let is_complete = compact(&disk, APPLIED, 1).is_ok();
        let disk = disk.after_tear(bytes);
        compact(&disk, APPLIED, 1).unwrap();
        assert_eq!(open(&disk).unwrap().1.restored, expected, "after {bytes} bytes");
        if is_complete {
            break;
        }
    }
}

#[test]
fn identity_of_the_newest_batch_is_kept() {
    let (disk, mut wal, _) = log_of(14);
    let recovered = Identity { cluster: 0xc2, ..identity() };
    wal.set_identity(&recovered, &[&write(43, 1, 2)]).unwrap();
    let disk = disk.after_kill();
    flip(&disk, &segment(1), 200);
    assert!(compact(&disk, APPLIED, 1).unwrap());
    assert_eq!(open(&disk).unwrap().1.identity, recovered);
}
