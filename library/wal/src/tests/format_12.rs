//! A log that a binary with format 12 has written, and that this one continues.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use littleraft_core::Entry;
use littleraft_test_support::fixtures::{release_text, unpack_files};

use super::disk::TestDisk;
use super::harness::{DIR, open, write};
use crate::Disk;

/// Returns a disk with the log of the fixture.
fn old_disk() -> Arc<TestDisk> {
    let unpacked = tempfile::tempdir().unwrap();
    unpack_files(&release_text("format-12", "killed-service"), unpacked.path());
    let disk = TestDisk::default();
    disk.create_dir(DIR.as_ref()).unwrap();
    disk.sync_dir(".".as_ref()).unwrap();
    for file in fs::read_dir(unpacked.path().join("1/data")).unwrap().map(Result::unwrap) {
        if file.path().is_file() {
            let bytes = fs::read(file.path()).unwrap();
            disk.replace_file(&Path::new(DIR).join(file.file_name()), &bytes).unwrap();
        }
    }
    disk.after_power_cut()
}

fn entries(disk: &Arc<TestDisk>) -> Vec<Entry> {
    open(disk).unwrap().1.restored.tail
}

/// Opens the log, and appends two entries. Returns whether they were acknowledged.
fn open_and_append(disk: &Arc<TestDisk>) -> bool {
    open(disk).is_ok_and(|(mut wal, log)| {
        wal.append(&[&write(log.restored.last + 1, 2, 9)]).is_ok() && wal.maintenance().is_ok()
    })
}

#[test]
fn only_the_old_entries_are_marked() {
    let disk = old_disk();
    let count = entries(&disk).len();
    assert!(open_and_append(&disk));
    let marks: Vec<bool> = entries(&disk).iter().map(Entry::has_format_12).collect();
    assert_eq!(marks, [vec![true; count], vec![false; 2]].concat());
}

#[test]
fn crash_at_any_operation_of_the_first_start_loses_nothing() {
    let original = old_disk();
    let expected = entries(&original.after_kill());
    assert!(expected.len() > 5, "the fixture should have entries");
    let fault_free = original.after_kill();
    assert!(open_and_append(&fault_free));
    for at in 0..fault_free.take_ops().len() {
        let disk = original.after_kill();
        disk.fail_op(at, io::ErrorKind::Other);
        let count = expected.len() + if open_and_append(&disk) { 2 } else { 0 };
        let torn = (0..4).map(|seed| disk.after_tear(seed));
        for crashed in torn.chain([disk.after_kill(), disk.after_power_cut()]) {
            let found = entries(&crashed);
            assert!(found.starts_with(&expected) && found.len() >= count, "operation {at}");
            assert!(open_and_append(&crashed), "operation {at}");
        }
    }
}
