//! Tests with power loss at every byte, killed processes, and corruption of every byte.

use std::path::PathBuf;
use std::sync::Arc;
use std::{io, thread};

use littleraft_core::{Restored, Write};

use super::disk::{Op, TestDisk};
use super::harness::*;
use crate::segment::ALIGNMENT;
use crate::{Error, Wal};

const SECTOR_BYTES: usize = 512;

pub(super) fn history() -> Vec<Write> {
    vec![
        write(1, 3, 1),
        write(4, 2, 1),
        write(4, 6, 2),
        write(10, 1, 2),
        write(9, 4, 3),
        write_with_base(8, 2),
        write(13, 3, 3),
        write(16, 3, 3),
        write(19, 1, 4),
        write(20, 5, 4),
        write_with_base(19, 4),
        write(25, 5, 5),
        write(30, 5, 5),
        write(35, 5, 6),
        // This snapshot conflicts with the entry at its index, so all later entries are discarded
        // too.
        write_with_base(37, 7),
        write(38, 2, 7),
    ]
}

/// Appends the writes until one fails, and returns the number of acknowledged writes.
fn append_all(disk: &Arc<TestDisk>, writes: &[Write]) -> usize {
    let Ok((mut wal, _)) = open(disk) else {
        return 0;
    };
    for (count, write) in writes.iter().enumerate() {
        if wal.append(&[write]).is_err() || wal.maintenance().is_err() {
            // It is possible that the append succeeded and only the maintenance failed.
            // `check_survives` accepts the log with or without this write.
            return count;
        }
    }
    writes.len()
}

/// Checks the log after a crash. The log must contain all acknowledged writes, may contain the
/// write that was in progress, and must accept new writes.
fn check_survives(disk: &Arc<TestDisk>, acknowledged: usize, writes: &[Write], at: u64) {
    let (mut wal, recovered) =
        open(disk).unwrap_or_else(|error| panic!("crash at {at}, {acknowledged} writes: {error}"));
    let found = recovered.restored;
    let with_next = (acknowledged + 1).min(writes.len());
    let survived = (acknowledged..=with_next).find(|count| found == model(&writes[..*count]));
    let survived =
        survived.unwrap_or_else(|| panic!("crash at {at}, {acknowledged} writes: {found:?}"));
    // The recovered writes must now be durable, and new writes must succeed.
    let mut all = writes[..survived].to_vec();
    let next = write(found.last + 1, 2, 9);
    wal.append(&[&next]).expect("appends");
    all.push(next);
    drop(wal);
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("log should reopen");
    assert_eq!(recovered.restored, model(&all), "second crash after {at}");
}

#[test]
fn power_loss_at_every_byte_keeps_acknowledged_writes() {
    let writes = history();
    let fault_free = Arc::new(TestDisk::default());
    assert_eq!(append_all(&fault_free, &writes), writes.len());
    let total = fault_free.written();
    assert!(total > 8000, "the history is too short: {total}");
    let cut_at = |at| {
        let disk = Arc::new(TestDisk::default());
        disk.cut_power_after(at);
        let acknowledged = append_all(&disk, &writes);
        check_survives(&disk.after_power_cut(), acknowledged, &writes, at);
        check_survives(&disk.after_kill(), acknowledged, &writes, at);
    };
    // This is by far the longest test, so it uses all cores.
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for first in 0..cores as u64 {
            scope.spawn(move || (first..=total).step_by(cores).for_each(cut_at));
        }
    });
}

#[test]
fn torn_unsynced_writes_keep_acknowledged_writes() {
    let writes = history();
    let fault_free = Arc::new(TestDisk::default());
    append_all(&fault_free, &writes);
    let total = fault_free.take_ops().len();
    for at in 0..total {
        let disk = Arc::new(TestDisk::default());
        disk.fail_op(at, io::ErrorKind::Other);
        let acknowledged = append_all(&disk, &writes);
        for seed in 0..12 {
            check_survives(&disk.after_tear(seed), acknowledged, &writes, at as u64);
        }
    }
}

#[test]
fn failure_of_any_operation_keeps_acknowledged_writes() {
    let writes = history();
    let fault_free = Arc::new(TestDisk::default());
    append_all(&fault_free, &writes);
    let total = fault_free.take_ops().len();
    for kind in [io::ErrorKind::Other, io::ErrorKind::StorageFull] {
        for at in 0..total {
            let disk = Arc::new(TestDisk::default());
            disk.fail_op(at, kind);
            let acknowledged = append_all(&disk, &writes);
            check_survives(&disk.after_power_cut(), acknowledged, &writes, at as u64);
        }
    }
}

pub(super) fn files(disk: &TestDisk) -> Vec<PathBuf> {
    let paths = disk.paths().into_iter();
    paths.filter(|path| !path.ends_with("lock")).collect()
}

/// Corrupts `length` bytes at each multiple of `length` in every file, one location at a time.
/// Returns how often opening the log failed.
fn corrupt_each_location(
    disk: &Arc<TestDisk>,
    (length, corruption): (usize, fn(&mut u8)),
    expected: &Restored,
    may_lose_last: Option<&Restored>,
) -> usize {
    let mut rejected = 0;
    for path in files(disk) {
        let intact = disk.bytes(&path);
        for at in (0..intact.len()).step_by(length) {
            let mut corrupt = intact.clone();
            let end = (at + length).min(intact.len());
            corrupt[at..end].iter_mut().for_each(corruption);
            let image = disk.after_kill();
            image.set_bytes(&path, corrupt);
            match open(&image) {
                Ok((_, recovered)) => {
                    let found = recovered.restored;
                    assert!(
                        found == *expected || Some(&found) == may_lose_last,
                        "byte {at} of {} lost {expected:?}, found {found:?}",
                        path.display()
                    );
                }
                Err(Error::Corrupt(_) | Error::FormatMismatch { .. }) => rejected += 1,
                Err(other) => panic!("byte {at} of {}: {other}", path.display()),
            }
        }
    }
    rejected
}

pub(super) fn log_with(writes: &[Write]) -> (Arc<TestDisk>, Wal) {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    for write in writes {
        wal.append(&[write]).expect("appends");
        wal.maintenance().expect("maintains");
    }
    (disk, wal)
}

const BYTE: (usize, fn(&mut u8)) = (1, |byte| *byte ^= 0x55);

#[test]
fn byte_corruption_is_detected_or_harmless_after_checkpoint() {
    let writes = history();
    let (disk, wal) = log_with(&writes);
    wal.checkpoint().expect("checkpoints");
    drop(wal);
    let rejected = corrupt_each_location(&disk.after_power_cut(), BYTE, &model(&writes), None);
    assert!(rejected > 400, "only {rejected} corruptions were detected");
}

/// Any sector may be lost, including the sector that holds the newest append.
#[test]
fn sector_loss_is_detected_or_harmless_after_checkpoint() {
    let garbage: fn(&mut u8) = |byte| *byte ^= 0x55;
    for corruption in [garbage, |byte| *byte = 0] {
        for count in 1..=history().len() {
            let writes = &history()[..count];
            let (disk, wal) = log_with(writes);
            wal.checkpoint().expect("checkpoints");
            drop(wal);
            let sector = (SECTOR_BYTES, corruption);
            let rejected =
                corrupt_each_location(&disk.after_power_cut(), sector, &model(writes), None);
            assert!(rejected > 1, "only {rejected} corruptions were detected");
        }
    }
}

/// The checkpoint after a restart covers the batches that were written before the crash.
#[test]
fn sector_loss_before_torn_tail_is_detected_or_harmless() {
    let writes = [write(1, 3, 1), write(4, 3, 1)];
    let (disk, mut wal) = log_with(&writes);
    disk.cut_power_after(100);
    wal.append(&[&write(7, 3, 1)]).expect_err("power loss should fail the append");
    drop(wal);
    let disk = disk.after_kill();
    let (wal, recovered) = open(&disk).expect("opens");
    assert!(recovered.torn.is_some());
    wal.checkpoint().expect("checkpoints");
    drop(wal);
    let sector: (usize, fn(&mut u8)) = (SECTOR_BYTES, |byte| *byte = 0);
    corrupt_each_location(&disk.after_power_cut(), sector, &model(&writes), None);
}

#[test]
fn corruption_before_checkpoint_loses_at_most_the_last_append() {
    let writes = history();
    let (disk, wal) = log_with(&writes);
    drop(wal);
    let without_last = model(&writes[..writes.len() - 1]);
    corrupt_each_location(&disk.after_power_cut(), BYTE, &model(&writes), Some(&without_last));
}

#[test]
fn missing_file_is_reported_as_corruption() {
    let (disk, wal) = log_with(&history());
    wal.checkpoint().expect("checkpoints");
    drop(wal);
    for path in files(&disk) {
        if path.extension().is_some_and(|kind| kind == "recycled") {
            continue;
        }
        let image = disk.after_kill();
        image.lose_file(&path);
        let error = open(&image).map(drop).expect_err("missing file should be detected");
        assert!(matches!(error, Error::Corrupt(_)), "{error}");
        assert!(error.to_string().contains("missing"), "{error}");
    }
}

#[test]
fn torn_tail_is_reported_and_never_overwritten() {
    let writes = [write(1, 3, 1)];
    let (disk, mut wal) = log_with(&writes);
    disk.cut_power_after(100);
    wal.append(&[&write(4, 3, 1)]).expect_err("power loss should fail the append");
    drop(wal);
    let disk = disk.after_kill();
    let (mut wal, recovered) = open(&disk).expect("opens");
    let torn = recovered.torn.as_ref().expect("torn write should be reported").to_string();
    assert!(torn.contains("never acknowledged"), "{torn}");
    assert_eq!(recovered.restored, model(&writes));
    disk.take_ops();
    wal.append(&[&write(4, 1, 2)]).expect("appends");
    let second = PathBuf::from(DIR).join("0000000000000002.wal");
    let starts_second = |op: &Op| matches!(op, Op::Write(path, 0, _) if *path == second);
    assert!(disk.take_ops().iter().any(starts_second));
    drop(wal);
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("log should reopen");
    assert_eq!(recovered.torn, None);
    assert_eq!(recovered.restored.last, 4);
}

/// A recycled file contains intact batches, one of which may start exactly where the log ends.
#[test]
fn stale_batches_in_a_recycled_file_are_not_a_torn_write() {
    let disk = Arc::new(TestDisk::default());
    for index in 1..500 {
        let (mut wal, recovered) = open(&disk).expect("opens");
        assert_eq!(recovered.torn, None, "before entry {index}");
        let writes = [&write(index, 1, 1), &write_with_base(index, 1)];
        wal.append(&writes).expect("appends");
        wal.maintenance().expect("maintains");
    }
}

#[test]
fn manifest_missing_a_used_segment_is_corruption() {
    let (disk, mut wal) = log_with(&history()[..1]);
    let mut next = 4;
    let second = PathBuf::from(DIR).join("0000000000000002.wal");
    while disk.bytes(&second)[0] == 0 {
        wal.append(&[&write(next, 1, 1)]).expect("appends");
        next += 1;
    }
    drop(wal);
    let path = PathBuf::from(DIR).join("manifest");
    let mut bytes = disk.bytes(&path);
    bytes[4096..].fill(0);
    disk.set_bytes(&path, bytes);
    let error = open(&disk).map(drop).expect_err("manifest should be rejected");
    let text = error.to_string();
    assert!(text.contains("manifest is corrupt"), "{text}");
    assert!(text.contains("0000000000000002.wal"), "{text}");
}

/// The directory is copied, and different data is written to each copy. A segment that combines
/// batches from both copies must fail validation.
#[test]
fn batch_from_a_diverged_copy_does_not_continue_the_chain() {
    let (disk, wal) = log_with(&[write(1, 1, 1)]);
    drop(wal);
    let diverge = |writes: &[Write]| {
        let disk = disk.after_kill();
        let (mut wal, _) = open(&disk).expect("opens");
        for write in writes {
            wal.append(&[write]).expect("appends");
        }
        drop(wal);
        disk
    };
    let path = PathBuf::from(DIR).join("0000000000000001.wal");
    let one = diverge(&[write(2, 1, 1)]);
    let other = diverge(&[write(2, 1, 2), write(3, 1, 2)]);
    let mut spliced = one.bytes(&path);
    let end = spliced.iter().rposition(|byte| *byte != 0).expect("segment should contain data") + 1;
    let end = end.next_multiple_of(ALIGNMENT);
    spliced[end..].copy_from_slice(&other.bytes(&path)[end..]);
    one.set_bytes(&path, spliced);
    let (_wal, recovered) = open(&one).expect("foreign batch should count as a torn write");
    assert!(recovered.torn.is_some());
    assert_eq!(recovered.restored, model(&[write(1, 1, 1), write(2, 1, 1)]));
}
