//! Tests of failing disk operations. Each error must be clear, and no acknowledged write may be
//! lost.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_core::{Entry, HardState, LogId, MemberId, Write};

use super::disk::{Op, TestDisk};
use super::harness::*;
use crate::segment::{HEADER_BYTES, segment_name};
use crate::{Error, Options, Wal};

#[test]
fn append_takes_one_sync_even_in_a_new_segment() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let mut started = 0;
    for index in 1..60 {
        wal.maintenance().expect("maintains");
        disk.take_ops();
        let one = write(2 * index - 1, 1, 1);
        let two = write(2 * index, 1, 1);
        wal.append(&[&one, &two]).expect("appends");
        let ops = disk.take_ops();
        // Zeros may precede the batch.
        let (zeros, batch) = ops.split_at(ops.len() - 2);
        let ([] | [Op::Write(..)], [Op::Write(written, offset, _), Op::Sync(synced)]) =
            (zeros, batch)
        else {
            panic!("append {index} did {ops:?}");
        };
        assert_eq!(written, synced);
        started += usize::from(*offset == 0);
    }
    assert!(started > 5, "only {started} segments were started");
}

#[test]
fn failed_write_or_fsync_closes_the_log() {
    for (at, operation) in ["write", "sync"].iter().enumerate() {
        let disk = Arc::new(TestDisk::default());
        let (mut wal, _) = open(&disk).expect("opens");
        wal.append(&[&write(1, 1, 1)]).expect("appends");
        disk.take_ops();
        disk.fail_op(at, io::ErrorKind::Other);
        let next = write(2, 1, 1);
        let error = wal.append(&[&next]).expect_err(operation);
        assert!(matches!(error, Error::Failed { .. }), "{error}");
        assert!(error.to_string().contains("must stop"), "{error}");
        assert!(error.to_string().starts_with(&format!("cannot {operation} ")), "{error}");
        disk.take_ops();
        for _ in 0..2 {
            let error = wal.append(&[&next]).expect_err("log should stay closed");
            assert!(matches!(error, Error::Closed { .. }), "{error}");
        }
        assert!(matches!(wal.checkpoint(), Err(Error::Closed { .. })));
        assert!(matches!(wal.maintenance(), Err(Error::Closed { .. })));
        assert_eq!(disk.take_ops(), [], "there should be no I/O after the failed {operation}");
    }
}

#[test]
fn write_that_finds_its_reserved_space_gone_says_to_free_space() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    wal.append(&[&write(1, 1, 1)]).expect("appends");
    disk.take_ops();
    disk.fail_op(1, io::ErrorKind::StorageFull);
    let error = wal.append(&[&write(2, 1, 1)]).expect_err("fsync should fail");
    assert!(error.to_string().contains("free up disk space"), "{error}");
}

#[test]
fn startup_syncs_data_left_by_a_killed_process() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    wal.append(&[&write(1, 1, 1)]).expect("appends");
    disk.take_ops();
    disk.fail_op(1, io::ErrorKind::Other);
    wal.append(&[&write(2, 1, 1)]).expect_err("fsync should fail");
    drop(wal);
    // The write is still in the page cache, but never reached the disk.
    let (_wal, recovered) = open(&disk).expect("opens");
    assert_eq!(recovered.restored.last, 2);
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.restored.last, 2, "recovered state should be durable");
}

/// After a failed operation on the log, the manifest or the next segment, the page cache may
/// contain bytes that are not on disk. The next startup must sync these bytes before it relies on
/// them.
#[test]
fn startup_syncs_data_left_by_any_failed_operation() {
    let mut removals = 0;
    for failing in 0.. {
        let disk = Arc::new(TestDisk::default());
        let (mut wal, _) = open(&disk).expect("opens");
        wal.append(&[&write(1, 1, 1)]).expect("appends");
        disk.take_ops();
        disk.fail_op(failing, io::ErrorKind::Other);
        let mut index = 2;
        while index < 60 && step(&mut wal, index).is_ok() {
            index += 1;
        }
        drop(wal);
        // Some failures are harmless and do not close the log. The loop ends when operation
        // `failing` was never reached.
        if disk.take_ops().len() <= failing {
            break;
        }
        disk.fail_op(usize::MAX / 2, io::ErrorKind::Other);
        let (mut wal, recovered) = open(&disk).unwrap_or_else(|error| panic!("{failing}: {error}"));
        let ops = disk.take_ops();
        let first = |predicate: &dyn Fn(&Op) -> bool| ops.iter().position(predicate);
        let is_segment = |path: &Path| path.extension().is_some_and(|extension| extension == "wal");
        let removed = first(&|op| matches!(op, Op::Remove(path) if is_segment(path)));
        let synced = first(&|op| matches!(op, Op::Sync(path) if path.ends_with("manifest")));
        removals += usize::from(removed.is_some());
        assert!(
            removed.is_none_or(|removed| synced.is_some_and(|synced| synced < removed)),
            "{failing}: after a power loss, the manifest would list deleted segments"
        );
        let last = recovered.restored.last;
        assert!(last + 1 >= index, "{failing}: an acknowledged entry was lost");
        // These appends reach the next segment.
        for index in last + 1..last + 13 {
            wal.append(&[&write(index, 1, 1)]).expect("appends");
            let opened = open(&disk.after_power_cut());
            let (_wal, recovered) = opened.unwrap_or_else(|error| panic!("{failing}: {error}"));
            assert_eq!(recovered.restored.last, index, "{failing}");
        }
    }
    assert!(removals > 0, "some startup should remove dropped segments");
}

/// A witness retains its log for as long as one of the two full replicas is down. Even such a long
/// log must use few files, because a process can only open a limited number of files.
#[test]
fn long_retained_log_uses_few_files() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let mut bytes = 0;
    for index in 1..=2_000 {
        let entry = entry(index, 1, &[7; 1_000]);
        bytes += entry.bytes();
        let write = Write { entries: [entry].into(), ..write(index, 0, 1) };
        wal.append(&[&write]).expect("appends");
        wal.maintenance().expect("maintains");
    }
    let files = disk.paths().len();
    let without_doubling = bytes / small().segment_bytes as usize;
    assert!(
        files < without_doubling / 3,
        "{files} files should be far fewer than {without_doubling}"
    );
    drop(wal);
    let (_wal, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.restored.last, 2_000);
}

fn has_recycled_files(disk: &TestDisk) -> bool {
    let is_recycled =
        |path: &PathBuf| path.extension().is_some_and(|extension| extension == "recycled");
    disk.paths().iter().any(is_recycled)
}

fn log_with_recycled_files() -> (Arc<TestDisk>, Wal) {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    for index in 1..200 {
        wal.append(&[&write(index, 1, 1)]).expect("appends");
        wal.maintenance().expect("maintains");
    }
    // This step drops most of the log at once.
    step(&mut wal, 200).expect("append should succeed");
    assert!(has_recycled_files(&disk));
    (disk, wal)
}

#[test]
fn recycled_files_are_deleted_on_a_nearly_full_disk() {
    let (disk, mut wal) = log_with_recycled_files();
    disk.report_free_bytes(1 << 20);
    wal.maintenance().expect("maintains");
    assert!(!has_recycled_files(&disk));
}

/// The recycled files can be deleted to make space.
#[test]
fn log_with_recycled_files_opens_on_a_full_disk() {
    let (disk, wal) = log_with_recycled_files();
    drop(wal);
    disk.set_capacity(Some(disk.used()));
    let (_wal, recovered) = open(&disk).expect("log should open on a full disk");
    assert_eq!(recovered.restored.last, 200);
}

#[test]
fn log_opens_on_a_full_disk_that_copies_on_write() {
    let disk = Arc::new(TestDisk::default());
    let options = Options { ballast_bytes: 8 << 10, ..small() };
    let open = || Wal::open(disk.clone(), Path::new(DIR), options, &identity()).expect("opens");
    let (mut wal, _) = open();
    wal.append(&[&write(1, 1, 1)]).expect("appends");
    disk.copy_on_write();
    disk.set_capacity(Some(disk.used()));
    let error = wal.append(&[&write(2, 1, 1)]).expect_err("disk should be full");
    assert!(error.to_string().contains("free up disk space"), "{error}");

    for _ in 0..2 {
        drop(wal);
        (wal, _) = open();
        assert!(wal.maintenance().expect("maintains").low_space);
        let error = wal.append(&[&write(2, 1, 1)]).expect_err("commands should be rejected");
        assert!(matches!(error, Error::NoSpace { .. }), "{error}");
        wal.append(&[&write(2, 0, 2)]).expect("a new term should be stored");
    }
    disk.set_capacity(None);
    assert!(!wal.maintenance().expect("maintains").low_space);
    wal.append(&[&write(2, 1, 2)]).expect("appends");
    disk.set_capacity(Some(disk.used()));
    drop(wal);
    assert_eq!(open().1.restored.last, 2);
}

/// Appends an entry, compacts the log, and preallocates the next segment.
fn step(wal: &mut Wal, index: u64) -> Result<(), Error> {
    let writes = [&write(index, 1, 1), &write_with_base(index - 1, 1)];
    wal.append(&writes)?;
    wal.maintenance().map(drop)
}

#[test]
fn full_disk_rejects_appends_until_space_is_freed() {
    fill_and_free(small());
    fill_and_free(Options { is_frugal: true, ..small() });
}

fn fill_and_free(options: Options) {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = Wal::open(disk.clone(), DIR.as_ref(), options, &identity()).expect("opens");
    wal.maintenance().expect("maintains");
    assert_eq!(wal.shared.maintenance.lock().spare.is_none(), options.is_frugal);
    disk.set_capacity(Some(disk.used()));
    let mut writes: Vec<Write> = Vec::new();
    let mut warned = false;
    let rejected = loop {
        let next = write(writes.len() as u64 + 1, 1, 1);
        match wal.append(&[&next]) {
            Ok(appended) => {
                warned |= appended.low_space;
                writes.push(next);
            }
            Err(error) => break error,
        }
        wal.maintenance().expect("a full disk should not fail maintenance");
    };
    assert!(matches!(rejected, Error::NoSpace { .. }), "{rejected}");
    assert!(warned, "low space should be reported before an append is rejected");
    assert!(wal.maintenance().expect("maintains").low_space);
    let next = write(writes.len() as u64 + 1, 1, 1);
    wal.append(&[&next]).expect_err("disk should still be full");
    let image = disk.after_power_cut();
    let (_, recovered) = open(&image).expect("opens");
    assert_eq!(recovered.restored, model(&writes));
    disk.set_capacity(None);
    assert!(!wal.maintenance().expect("maintains").low_space);
    wal.append(&[&next]).expect("next append should succeed");
    writes.push(next);
    drop(wal);
    let (_, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.restored, model(&writes));
}

/// A flood of connections can exhaust a process's file descriptors. Appends that are rejected for
/// this reason write nothing, so the log remains usable.
#[test]
fn descriptor_exhaustion_rejects_appends_temporarily() {
    for descriptors in 0..2 {
        let disk = Arc::new(TestDisk::default());
        let (mut wal, _) = open(&disk).expect("opens");
        let mut writes: Vec<Write> = Vec::new();
        for _ in 0..3 {
            disk.set_descriptors(Some(descriptors));
            let rejected = loop {
                let next = write(writes.len() as u64 + 1, 1, 1);
                match wal.append(&[&next]) {
                    Ok(_) => writes.push(next),
                    Err(error) => break error,
                }
                wal.maintenance().expect("too many open files should not fail maintenance");
            };
            assert!(matches!(rejected, Error::NoSpace { .. }), "{rejected}");
            let (_, recovered) = open(&disk.after_power_cut()).expect("opens");
            assert_eq!(recovered.restored, model(&writes));
            disk.set_descriptors(None);
            assert!(!wal.maintenance().expect("maintains").low_space);
        }
        drop(wal);
        let (_, recovered) = open(&disk.after_kill()).expect("opens");
        assert_eq!(recovered.restored, model(&writes));
    }
}

#[test]
fn vote_and_base_survive_compaction() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    for index in 1..60 {
        wal.append(&[&write(index, 1, 1)]).expect("appends");
        wal.append(&[&write_with_base(index, 1)]).expect("appends");
    }
    let vote = Write {
        hard_state: HardState {
            current_term: 42,
            voted_for: Some(MemberId::new(3, 7)),
            ..HardState::default()
        },
        ..write(1, 0, 1)
    };
    wal.append(&[&vote]).expect("appends");
    disk.cut_power_after(100);
    wal.append(&[&write(60, 3, 42)]).expect_err("power loss should fail the append");
    drop(wal);
    // After a torn write, the next batch starts a new segment. Here, that batch has no entries.
    let image = disk.after_kill();
    let (mut wal, recovered) = open(&image).expect("opens");
    assert!(recovered.torn.is_some());
    wal.append(&[&vote]).expect("appends");
    wal.maintenance().expect("maintains");
    drop(wal);
    let logs = image.paths().into_iter();
    let logs = logs.filter(|path| path.extension() == Some("wal".as_ref()));
    assert!(logs.count() <= 2, "only the active and the spare segment should remain");
    let (_, recovered) = open(&image.after_power_cut()).expect("opens");
    assert_eq!(recovered.restored.hard_state, vote.hard_state);
    assert_eq!(recovered.restored.base.position.index, 59);
}

#[test]
fn directory_lock_is_exclusive() {
    let disk = Arc::new(TestDisk::default());
    let (wal, _) = open(&disk).expect("opens");
    let reader = wal.reader();
    let error = open(&disk).map(drop).expect_err("directory should be locked");
    assert!(matches!(error, Error::Locked { .. }), "{error}");
    drop(wal);
    open(&disk).expect("a reader should not hold the lock");
    assert_eq!(reader.read(1, 9, 9).expect("reads").len(), 0);
}

#[test]
fn entry_with_a_bad_checksum_is_rejected() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let mut bad = write(1, 2, 1);
    Arc::make_mut(&mut bad.entries)[1].checksum ^= 1;
    let error = wal.append(&[&bad]).expect_err("append should be rejected");
    assert!(matches!(error, Error::BadEntry { index: 2, .. }), "{error}");
    wal.append(&[&write(1, 2, 1)]).expect("next append should succeed");
}

#[test]
fn reads_respect_limits_and_detect_corruption() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let writes = [write(1, 4, 1), write(5, 4, 1), write(3, 5, 2), write_with_base(2, 1)];
    for write in &writes {
        wal.append(&[write]).expect("appends");
    }
    let reader = wal.reader();
    let expected = model(&writes).tail;
    assert_eq!(reader.read(3, 7, 10_000).expect("reads"), expected);
    assert_eq!(reader.read(5, 6, 10_000).expect("reads"), expected[2..4]);
    assert_eq!(
        reader.read(4, 7, 1).expect("reads"),
        expected[1..2],
        "at least one entry should be returned"
    );
    let two = 2 * expected[0].bytes();
    assert_eq!(reader.read(4, 7, two).expect("reads"), expected[1..3]);
    assert_eq!(reader.read(8, 9, 1).expect("reads"), []);
    let error = reader.read(2, 7, 1).expect_err("entry should be compacted");
    assert!(matches!(error, Error::Compacted { base: 2, .. }), "{error}");
    for path in disk.paths() {
        if path.extension() == Some("wal".as_ref()) {
            let corrupt = disk.bytes(&path).iter().map(|byte| byte ^ 1).collect();
            disk.set_bytes(&path, corrupt);
        }
    }
    let error = reader.read(3, 7, 10_000).expect_err("corruption should be detected");
    assert!(matches!(error, Error::Corrupt(_)), "{error}");
}

#[test]
fn corrupt_entry_is_reported_with_its_file_and_offset() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let entries = [entry(1, 1, b"first"), entry(2, 1, b"second")].into();
    wal.append(&[&Write { entries, ..write(1, 0, 1) }]).expect("appends");
    let path = Path::new(DIR).join(segment_name(1));
    let mut bytes = disk.bytes(&path);
    // An entry ends with its payload.
    let second = bytes.windows(5).position(|window| window == b"first").expect("finds") + 5;
    bytes[second + 10] ^= 1;
    disk.set_bytes(&path, bytes);
    let Err(Error::Corrupt(found)) = wal.reader().read(1, 2, usize::MAX) else {
        panic!("corruption should be detected");
    };
    assert_eq!((found.file, found.offset), (path, second as u64));
}

#[test]
fn io_error_at_startup_names_its_remedy() {
    for (kind, remedy) in [
        (io::ErrorKind::PermissionDenied, "check its owner and permissions"),
        (io::ErrorKind::ReadOnlyFilesystem, "check its owner and permissions"),
        (io::ErrorKind::Other, "check the disk"),
    ] {
        let disk = Arc::new(TestDisk::default());
        disk.fail_op(0, kind);
        let error = open(&disk).map(drop).expect_err("first operation should fail");
        assert!(error.to_string().contains(remedy), "{error}");
    }
}

/// Some file systems report an unsupported operation with `EINVAL`.
#[test]
fn unsupported_operation_is_named_unless_it_is_preallocation() {
    let disk = Arc::new(TestDisk::default());
    drop(open(&disk).expect("opens"));
    for (number, op) in disk.take_ops().into_iter().enumerate() {
        let disk = Arc::new(TestDisk::default());
        disk.fail_op(number, io::ErrorKind::InvalidInput);
        let result = open(&disk).map(drop);
        if let Op::Reserve(..) = op {
            result.expect("preallocation should be optional");
            continue;
        }
        let error = result.expect_err("operation should be required").to_string();
        assert!(error.contains("a local file system"), "{op:?}: {error}");
        assert!(op != Op::SyncDir || error.contains("sync"), "{error}");
    }
}

#[test]
fn segment_is_not_recycled_during_a_read() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    wal.append(&[&write(1, 1, 1)]).expect("appends");
    let reader = wal.reader();
    disk.before_next_read(move || {
        for index in 2..30 {
            wal.append(&[&write(index, 1, 1), &write_with_base(index, 1)]).expect("appends");
            wal.maintenance().expect("maintains");
        }
    });
    assert_eq!(reader.read(1, 1, usize::MAX).expect("reads"), *write(1, 1, 1).entries);
    assert!(matches!(reader.read(1, 1, usize::MAX), Err(Error::Compacted { .. })));
}

/// If only the first batch or only the next header is corrupt, the data that follows it shows that
/// it is not a torn write. The corruption must also be detected when both are corrupt.
#[test]
fn corrupt_first_batch_is_detected_despite_corrupt_next_header() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    // Each append fills a segment, so the segment contains no later batch that would prove that its
    // first batch was synced.
    for first in (1..400).step_by(40) {
        wal.append(&[&write(first, 40, 1)]).expect("appends");
    }
    drop(wal);
    let segments: Vec<_> = disk
        .paths()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "wal"))
        .collect();
    for pair in segments.windows(2) {
        let image = disk.after_kill();
        for (path, offset) in [(&pair[0], HEADER_BYTES + 6), (&pair[1], 20)] {
            let mut corrupt = image.bytes(path);
            corrupt[offset] ^= 1;
            image.set_bytes(path, corrupt);
        }
        let opened = open(&image).map(|(_, recovered)| recovered.restored);
        match opened {
            Err(Error::Corrupt(_)) => {}
            // The last segment may be preallocated and unused.
            Ok(_) if pair[1] == segments[segments.len() - 1] => {}
            other => panic!("{pair:?}: {other:?}"),
        }
    }
}

/// The next segment is preallocated only after the first batch of the active segment is synced.
/// Without that guarantee, corruption of the first batch would be indistinguishable from a torn
/// write.
#[test]
fn spare_segment_proves_that_the_previous_first_batch_was_synced() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    // Each append fills a segment.
    for first in (1..200).step_by(40) {
        wal.append(&[&write(first, 40, 1)]).expect("appends");
    }
    wal.maintenance().expect("maintains");
    drop(wal);
    let is_log = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
    let mut segments: Vec<_> = disk.paths().into_iter().filter(is_log).collect();
    segments.pop().expect("spare segment should exist");
    let active = segments.pop().expect("active segment should exist");
    let mut corrupt = disk.bytes(&active);
    corrupt[HEADER_BYTES + 6] ^= 1;
    disk.set_bytes(&active, corrupt);
    let error = open(&disk).map(drop).expect_err("corruption should be detected");
    assert!(error.to_string().contains(&*active.to_string_lossy()), "{error}");
}

#[test]
fn oversized_append_gets_a_larger_segment() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    wal.maintenance().expect("maintains");
    let mut large = write(1, 1, 1);
    large.entries = [entry(1, 1, &[5; 100_000])].into();
    let writes = [large, write(2, 1, 1)];
    for write in &writes {
        wal.append(&[write]).expect("appends");
    }
    drop(wal);
    let (_, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.restored, model(&writes));
}

#[test]
fn failed_replacement_of_the_spare_segment_can_be_retried() {
    let mut large = write(1, 1, 1);
    large.entries = [entry(1, 1, &[5; 100_000])].into();
    let with_spare = || {
        let disk = Arc::new(TestDisk::default());
        let (mut wal, _) = open(&disk).expect("opens");
        wal.maintenance().expect("maintains");
        disk.take_ops();
        (disk, wal)
    };
    let (disk, mut wal) = with_spare();
    wal.append(&[&large]).expect("appends");
    let is_rename = |op: &Op| matches!(op, Op::Rename(..));
    let rename = disk.take_ops().iter().position(is_rename);

    let (disk, mut wal) = with_spare();
    disk.fail_op(rename.expect("renames"), io::ErrorKind::StorageFull);
    let failed = wal.append(&[&large]);
    assert!(matches!(failed, Err(Error::NoSpace { .. })));
    wal.append(&[&large]).expect("appends");
    drop(wal);
    let (_, recovered) = open(&disk.after_power_cut()).expect("opens");
    assert_eq!(recovered.restored, model(&[large]));
}

/// The entries share one payload buffer, so this test needs less than a gigabyte.
#[test]
fn append_beyond_the_limit_is_rejected_without_writing() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let payload = vec![5; 32 << 20];
    let first = entry(1, 1, &payload);
    let entries = (1..=32).map(|index| Entry { position: LogId::new(index, 1), ..first.clone() });
    let large = Write { entries: entries.collect(), ..write(1, 0, 1) };
    disk.take_ops();
    let error = wal.append(&[&large]).expect_err("append should be rejected");
    assert!(matches!(error, Error::TooLarge { .. }), "{error}");
    assert_eq!(disk.take_ops(), []);
    wal.append(&[&write(1, 2, 1)]).expect("next append should succeed");
}

/// Appends entries until the disk is full, and returns the rejected write.
fn fill(disk: &TestDisk, wal: &mut Wal) -> Write {
    for index in 1.. {
        if index == 100 {
            disk.set_capacity(Some(disk.used()));
        }
        wal.maintenance().expect("maintains");
        let next = write(index, 1, 1);
        match wal.append(&[&next]) {
            Ok(_) => {}
            Err(Error::NoSpace { .. }) => return next,
            Err(error) => panic!("{error}"),
        }
    }
    unreachable!("the disk should fill up")
}

/// A witness's log fills its disk. The snapshot metadata that would free space is queued after a
/// write that does not fit on the disk.
#[test]
fn base_frees_space_for_earlier_writes() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let mut writes = vec![fill(&disk, &mut wal)];
    let last = writes[0].entries[0].position.index;
    // The snapshot index advances in small steps, as it does while a member catches up. The first
    // steps do not free a segment.
    for base in (1..).step_by(3) {
        assert!(base < 100, "space should have been freed");
        writes.push(write_with_base(base, 1));
        if wal.append(&writes.iter().collect::<Vec<_>>()).is_ok() {
            let (_, recovered) = open(&disk.after_power_cut()).expect("opens");
            assert_eq!(recovered.restored.base.position.index, base);
            assert_eq!(recovered.restored.last, last);
            break;
        }
    }
}

#[test]
fn base_stored_early_changes_nothing_else() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    let next = fill(&disk, &mut wal).entries[0].position.index;
    let restored = || open(&disk.after_power_cut()).expect("opens").1.restored;
    let before = restored();
    // This write is larger than the whole disk, and has a later term.
    let large = write(next, 10_000, 2);
    wal.append(&[&large, &write_with_base(next, 2)]).expect_err("disk should be full");
    assert_eq!(restored(), before, "a base whose entry is not in the log should not be stored");
    wal.append(&[&large, &write_with_base(50, 1)]).expect_err("disk should be full");
    let after = restored();
    assert_eq!(after.base.position, LogId::new(50, 1));
    assert_eq!(after.hard_state, before.hard_state);
    assert_eq!(after.last, before.last);
}
