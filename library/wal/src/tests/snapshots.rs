//! Tests that snapshots are stored atomically, and that the older snapshot is used if the newest is
//! corrupt.

use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;

use littleraft_core::{LogId, SnapshotMeta};

use super::disk::{Op, TestDisk};
use super::harness::write_with_base;
use crate::{Disk, Error, SnapshotStore, SnapshotWriter};

const DIR: &str = "snapshots";
const DIRECTORY_ID: u64 = 0x1234_5678;

fn open(disk: &Arc<TestDisk>, directory_id: u64) -> Result<SnapshotStore, Error> {
    SnapshotStore::open(disk.clone(), Path::new(DIR), directory_id)
}

fn store(disk: &Arc<TestDisk>) -> SnapshotStore {
    open(disk, DIRECTORY_ID).expect("opens")
}

fn base(index: u64) -> SnapshotMeta {
    *write_with_base(index, 1).base.expect("write should have a base")
}

fn content(index: u64) -> Vec<u8> {
    (0..700_000u64).map(|at| (at * 31 + index) as u8).collect()
}

fn short_content(index: u64) -> Vec<u8> {
    content(index)[..90].to_vec()
}

fn save(store: &SnapshotStore, index: u64, content: &[u8]) -> Result<(), Error> {
    let mut writer = store.begin(&base(index))?;
    for chunk in content.chunks(50_001) {
        writer.write(chunk)?;
    }
    writer.finish().map(drop)
}

#[test]
fn store_keeps_two_snapshots_and_reads_the_newest() {
    let disk = Arc::new(TestDisk::default());
    let store = store(&disk);
    for index in [10, 20, 30] {
        save(&store, index, &content(index)).expect("saves");
    }
    let positions = [LogId::new(20, 1), LogId::new(30, 1)];
    assert_eq!(store.list().expect("lists"), positions);
    let newest = store.newest(LogId::new(20, 1)).expect("snapshot should be intact");
    let mut snapshot = newest.snapshot.expect("snapshot should exist");
    assert_eq!(*snapshot.base(), base(30));
    let mut read = Vec::new();
    snapshot.read_to_end(&mut read).expect("reads");
    assert_eq!(read, content(30));
    let mut chunks = Vec::new();
    while (chunks.len() as u64) < snapshot.length() {
        let chunk = snapshot.chunk(chunks.len() as u64, 65_536).expect("reads");
        chunks.extend_from_slice(&chunk);
    }
    assert_eq!(chunks, content(30));
}

#[test]
fn large_snapshot_is_synced_in_steps() {
    let disk = Arc::new(TestDisk::default());
    save(&store(&disk), 1, &vec![0; 17 << 20]).expect("saves");
    let syncs = disk.take_ops().into_iter().filter(|op| matches!(op, Op::Sync(_)));
    assert_eq!(syncs.count(), 3);
}

#[test]
fn snapshot_is_atomic_under_power_loss_at_every_byte() {
    let initial = Arc::new(TestDisk::default());
    save(&store(&initial), 10, &short_content(10)).expect("saves");
    for at in 0.. {
        let disk = initial.after_power_cut();
        disk.cut_power_after(at);
        let saved = save(&store(&disk), 20, &short_content(20)).is_ok();
        for image in [disk.after_power_cut(), disk.after_kill()] {
            let newest =
                store(&image).newest(LogId::new(10, 1)).expect("snapshot should be intact");
            assert!(newest.corrupt.is_empty(), "power loss at {at}");
            let mut snapshot = newest.snapshot.expect("snapshot should exist");
            let index = snapshot.base().position.index;
            assert!(index == 20 || !saved, "power loss at {at}: a finished snapshot was lost");
            let mut read = Vec::new();
            snapshot.read_to_end(&mut read).expect("reads");
            assert_eq!(read, short_content(index));
            assert!(!image.paths().iter().any(|path| path.extension() == Some("tmp".as_ref())));
        }
        if saved {
            return;
        }
    }
}

#[test]
fn corrupt_snapshot_falls_back_to_the_older_one() {
    let disk = Arc::new(TestDisk::default());
    for index in [10, 20] {
        save(&store(&disk), index, &short_content(index)).expect("saves");
    }
    let path = disk.paths().pop().expect("snapshot files should exist");
    let intact = disk.bytes(&path);
    for at in 0..intact.len() {
        let mut corrupt = intact.clone();
        corrupt[at] ^= 0x55;
        disk.set_bytes(&path, corrupt);
        let store = open(&disk, DIRECTORY_ID).unwrap_or_else(|error| panic!("byte {at}: {error}"));
        let newest = store.newest(LogId::new(10, 1));
        let newest = newest.expect("older snapshot should be usable");
        assert_eq!(newest.corrupt.len(), 1, "byte {at}");
        let snapshot = newest.snapshot.expect("snapshot should exist");
        assert_eq!(snapshot.base().position.index, 10);
        // Here the log starts after the older snapshot, so neither is usable.
        match store.newest(LogId::new(11, 1)) {
            Err(Error::CorruptSnapshot { .. }) => {}
            other => panic!("byte {at}: {:?}", other.map(|newest| newest.corrupt)),
        }
    }
}

#[test]
fn duplicate_chunks_and_gaps_are_ignored() {
    let disk = Arc::new(TestDisk::default());
    let store = store(&disk);
    let mut writer = store.begin(&base(5)).expect("begins");
    assert_eq!(writer.chunk(0, b"abcd").expect("stores"), 4);
    assert_eq!(writer.chunk(0, b"abcd").expect("stores"), 4);
    assert_eq!(writer.chunk(9, b"xyz").expect("stores"), 4);
    assert_eq!(writer.chunk(2, b"cdef").expect("stores"), 6);
    let base = writer.finish().expect("finishes");
    let mut reader = store.at(base.position).expect("opens");
    let mut text = String::new();
    reader.read_to_string(&mut text).expect("reads");
    assert_eq!(text, "abcdef");
}

#[test]
fn writer_buffers_only_small_writes() {
    let disk = Arc::new(TestDisk::default());
    let mut writer = store(&disk).begin(&base(5)).expect("begins");
    let before = disk.written();
    writer.write(&short_content(5)).expect("writes");
    assert_eq!(disk.written(), before);
    writer.write(&content(5)).expect("writes");
    assert!(disk.written() >= before + writer.length());
}

#[test]
fn missing_snapshot_is_reported() {
    let disk = Arc::new(TestDisk::default());
    let store = store(&disk);
    assert!(
        store
            .newest(LogId::default())
            .expect("uncompacted log should need no snapshot")
            .snapshot
            .is_none()
    );
    let error =
        store.newest(LogId::new(9, 2)).map(drop).expect_err("compacted log should need a snapshot");
    assert!(error.to_string().contains("9@2"), "{error}");
}

/// Startup must sync a directory entry that a killed process has left only in the page cache.
#[test]
fn snapshot_seen_at_startup_survives_power_loss() {
    for failing in 0..8 {
        let disk = Arc::new(TestDisk::default());
        let first = store(&disk);
        save(&first, 10, &short_content(10)).expect("saves");
        disk.take_ops();
        disk.fail_op(failing, std::io::ErrorKind::Other);
        let saved = save(&first, 20, &short_content(20));
        disk.take_ops();
        disk.fail_op(usize::MAX / 2, std::io::ErrorKind::Other);
        let listed = store(&disk).list().expect("lists");
        let durable = store(&disk.after_power_cut()).list().expect("lists");
        assert_eq!(durable, listed, "operation {failing} failed: {saved:?}");
    }
}

fn receive(disk: &Arc<TestDisk>, content: &str) -> (SnapshotWriter, u64) {
    let writer = store(disk).receive(&base(20), content).expect("begins");
    let length = writer.length();
    (writer, length)
}

#[test]
fn partial_snapshot_is_resumed_by_the_next_writer() {
    let disk = Arc::new(TestDisk::default());
    let intact = content(20);
    for (round, chunk) in intact.chunks(300_000).enumerate() {
        let (mut writer, length) = receive(&disk, "a");
        assert_eq!(length, round as u64 * 300_000);
        let before = crc32c::crc32c(&intact[..length as usize]);
        assert_eq!(writer.checksum(), before);
        writer.write(chunk).expect("stores");
    }
    let (writer, _) = receive(&disk, "a");
    writer.finish().expect("finishes");
    let newest = store(&disk).newest(LogId::new(20, 1)).expect("snapshot should be intact");
    let mut read = Vec::new();
    let mut snapshot = newest.snapshot.expect("snapshot should exist");
    snapshot.read_to_end(&mut read).expect("reads");
    assert_eq!(read, intact);
    assert_eq!(disk.paths().len(), 1, "no other file should remain");
}

#[test]
fn different_content_or_base_restarts_the_transfer() {
    let disk = Arc::new(TestDisk::default());
    let (mut writer, _) = receive(&disk, "a");
    writer.write(b"of a").expect("stores");
    drop(writer);
    let (mut writer, length) = receive(&disk, "b");
    assert_eq!((length, disk.paths().len()), (0, 1));
    writer.write(b"of b").expect("stores");
    drop(writer);
    let other = SnapshotMeta { position: LogId::new(20, 1), ..SnapshotMeta::default() };
    let writer = store(&disk).receive(&other, "b").expect("begins");
    assert_eq!(writer.length(), 0, "a different membership should restart the transfer");
    drop(writer);
    let (writer, length) = receive(&disk, "b");
    assert_eq!(length, 0);
    writer.discard();
    assert_eq!(disk.paths(), [] as [&Path; 0], "a discarded snapshot should be removed");
}

#[test]
fn partial_snapshot_is_removed_by_a_newer_one() {
    let disk = Arc::new(TestDisk::default());
    for (index, is_kept) in [(10, true), (30, false)] {
        let (mut writer, _) = receive(&disk, "a");
        writer.write(b"of a").expect("stores");
        drop(writer);
        save(&store(&disk), index, &short_content(index)).expect("saves");
        let (_, length) = receive(&disk, "a");
        assert_eq!(length > 0, is_kept, "after a snapshot at {index}");
    }
}

/// A snapshot from another data directory is dangerous regardless of its position. If it were
/// accepted, it would be either restored (if it is newer than the local snapshot) or deleted (if it
/// is older).
#[test]
fn snapshot_from_another_directory_is_rejected_and_kept() {
    for (theirs, ours) in [(20, 10), (10, 20)] {
        let disk = Arc::new(TestDisk::default());
        save(&open(&disk, 0xb).expect("opens"), theirs, &short_content(theirs)).expect("saves");
        let foreign = disk.paths().pop().expect("snapshot should exist");
        let store = SnapshotStore::existing(disk.clone(), Path::new(DIR), 0xa);
        save(&store, ours, &short_content(ours)).expect("saves");
        let message = open(&disk, 0xa).map(drop).expect_err("foreign snapshot should be rejected");
        let message = message.to_string();
        for part in [foreign.to_str().expect("ASCII"), "000b,", "000a;"] {
            assert!(message.contains(part), "{part}: {message}");
        }
        assert_eq!(disk.paths().len(), 2, "no snapshot should be deleted");
        disk.remove(&foreign).expect("snapshot should exist");
        let newest = open(&disk, 0xa).expect("opens").newest(LogId::default());
        let snapshot =
            newest.expect("snapshot should be intact").snapshot.expect("snapshot should exist");
        assert_eq!(snapshot.base().position.index, ours);
    }
}

#[test]
fn partial_snapshot_from_another_directory_is_not_resumed() {
    let disk = Arc::new(TestDisk::default());
    let (mut writer, _) = receive(&disk, "a");
    writer.write(b"of a").expect("stores");
    drop(writer);
    let elsewhere = open(&disk, DIRECTORY_ID + 1).expect("opens");
    let writer = elsewhere.receive(&base(20), "a").expect("begins");
    assert_eq!(writer.length(), 0);
}

#[test]
fn snapshot_is_seekable_and_verified_on_a_full_read() {
    let disk = Arc::new(TestDisk::default());
    save(&store(&disk), 10, &short_content(10)).expect("saves");
    let open = || store(&disk).at(LogId::new(10, 1)).expect("opens");
    let mut reader = open();
    for at in [89, 0, 40, 90] {
        reader.seek(SeekFrom::Start(at)).expect("offset should be in range");
        let mut read = Vec::new();
        reader.read_to_end(&mut read).expect("reads");
        assert_eq!(read, short_content(10)[at as usize..]);
    }
    assert!(reader.seek(SeekFrom::Start(91)).is_err());
    assert!(reader.seek(SeekFrom::End(-91)).is_err());
    let path = disk.paths().pop().expect("snapshot should exist");
    let mut corrupt = disk.bytes(&path);
    let offset = corrupt.len() - 60;
    corrupt[offset] ^= 1;
    disk.set_bytes(&path, corrupt);
    let mut reader = open();
    reader.seek(SeekFrom::Start(40)).expect("offset should be in range");
    reader.seek(SeekFrom::Start(0)).expect("offset should be in range");
    let error = reader.read_to_end(&mut Vec::new()).expect_err("corruption should be detected");
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
}

/// The writer of a local snapshot and the writer of a received snapshot can finish concurrently.
/// Both writers then remove the same old snapshot.
#[test]
fn removing_a_snapshot_twice_succeeds() {
    let store = store(&Arc::new(TestDisk::default()));
    save(&store, 10, &short_content(10)).expect("saves");
    for _ in 0..2 {
        store.remove(LogId::new(10, 1)).expect("removal should succeed");
    }
}
