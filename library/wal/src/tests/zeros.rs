//! Tests of the work that prepares a segment for its appends.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use littleraft_core::Write;

use super::disk::{Op, TestDisk};
use super::harness::*;
use crate::{Error, Options, Wal};

const SEGMENT_BYTES: u64 = 1 << 20;

fn start() -> (Arc<TestDisk>, Wal) {
    let disk = Arc::new(TestDisk::default());
    let options = Options { segment_bytes: SEGMENT_BYTES, ..Options::default() };
    let (wal, _) = Wal::open(disk.clone(), Path::new(DIR), options, &identity()).expect("opens");
    (disk, wal)
}

fn of_size(index: u64, bytes: usize) -> Write {
    Write { entries: [entry(index, 1, &vec![1; bytes])].into(), ..write(index, 0, 1) }
}

/// Appends an entry of `bytes` at each index, and returns how many appends have written zeros.
fn append(disk: &TestDisk, wal: &mut Wal, indexes: Range<u64>, bytes: usize) -> usize {
    let writes_zeros = |index: &u64| {
        wal.maintenance().expect("maintains");
        disk.take_ops();
        wal.append(&[&of_size(*index, bytes)]).expect("appends");
        disk.take_ops().iter().filter(|op| matches!(op, Op::Write(..))).count() > 1
    };
    indexes.filter(writes_zeros).count()
}

#[test]
fn few_small_appends_reach_unwritten_blocks() {
    let (disk, mut wal) = start();
    assert!((5..15).contains(&append(&disk, &mut wal, 1..900, 1000)));
}

#[test]
fn almost_empty_log_writes_almost_nothing() {
    let (disk, mut wal) = start();
    append(&disk, &mut wal, 1..4, 100);
    assert!(disk.written() < 32 << 10, "{} bytes", disk.written());
}

#[test]
fn large_appends_write_no_zeros() {
    let (disk, mut wal) = start();
    append(&disk, &mut wal, 1..5, 64 << 10);
    assert_eq!(append(&disk, &mut wal, 5..50, 64 << 10), 0);
}

#[test]
fn recycled_segment_needs_no_zeros() {
    let (disk, mut wal) = start();
    let rounds = (0..8).map(|round| {
        let count = append(&disk, &mut wal, 100 * round + 1..100 * round + 101, 10_000);
        wal.append(&[&write_with_base(100 * round + 100, 1)]).expect("compacts");
        count
    });
    let rounds: Vec<_> = rounds.collect();
    assert!(rounds[..2].iter().all(|count| *count > 0) && rounds[5..] == [0; 3], "{rounds:?}");
}

#[test]
fn failed_write_of_zeros_closes_the_log() {
    let (disk, mut wal) = start();
    disk.take_ops();
    disk.fail_op(0, io::ErrorKind::Other);
    assert!(matches!(wal.append(&[&of_size(1, 100)]), Err(Error::Failed { .. })));
    assert!(matches!(wal.append(&[&of_size(1, 100)]), Err(Error::Closed { .. })));
}

#[test]
fn maintenance_is_needed_only_without_a_spare_segment() {
    let (_, mut wal) = start();
    let needs = (1..=25).filter(|index| {
        wal.maintenance().expect("maintains");
        wal.append(&[&of_size(*index, 100_000)]).expect("appends");
        wal.maintainer().is_needed()
    });
    assert_eq!(needs.collect::<Vec<_>>(), [11, 21]);
}
