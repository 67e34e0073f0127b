//! Tests of the state machine's storage, without a cluster.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};

use apps_common::Restorable;
use littleraft::Context;
use littleraft::raw::{Bytes, DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};
use littleraft_sim::SimDisk;
use littleraft_wal::Disk;

use crate::files::ChunkStore;
use crate::line::{Batch, Labels, Record, Time};
use crate::logs::{Retention, SelectError};
use crate::machine::{Command, Machine, SAVE_EVERY};

fn open(disk: &SimDisk) -> Machine {
    let files = ChunkStore::open(Arc::new(disk.clone()), "lines".into());
    Machine::new(files.expect("files should be intact"))
}

/// Adds four lines in two streams. If the retention limit `bytes` is small, the lines are turned
/// into a chunk.
fn push(machine: &mut Machine, index: u64, bytes: u64) {
    assert_eq!(apply_lines(machine, index, bytes), 4);
}

/// Applies the lines of [`push`], and returns how many of them were new.
fn apply_lines(machine: &mut Machine, index: u64, bytes: u64) -> u64 {
    let labels = |app: &str| Labels::from_iter([("app".to_owned(), app.to_owned())]);
    let line = |number: u64| Record {
        time: 10 * index + number,
        text: format!("line {index}.{number}"),
        metadata: Labels::from_iter([("id".to_owned(), index.to_string())]),
    };
    let lines = [line(2), line(1)];
    let streams = ["mail", "web"].map(|app| (labels(app), lines.to_vec()));
    let context = Context::new(index, SystemTime::UNIX_EPOCH);
    let retention = Retention {
        age: Time::MAX,
        bytes,
    };
    machine.logs.policy = Some(retention.into());
    let push = Command::Push {
        batches: vec![Batch {
            idempotency_key: None,
            deduplicate: true,
            streams: streams.into(),
        }],
        initial: retention.into(),
    };
    let pushed = machine.apply(push.to_bytes().into(), &context);
    pushed.unwrap().lines
}

/// Commits an entry. The index is scaled so that every commit triggers a save.
fn commit(machine: &mut Machine, index: u64) {
    let index = index * SAVE_EVERY;
    let library = LibraryState(Bytes::from_static(b"library"));
    let committed = machine.commit(LogId::new(index, 1), &library);
    committed.expect("commit should succeed");
}

/// Returns the lines of one stream.
fn mail_lines(machine: &Machine) -> Result<Vec<String>, SelectError> {
    let is_mail = |labels: &Labels| labels.get("app") == Some("mail");
    let lines = machine
        .logs
        .select(0..Time::MAX, false, 100, is_mail, |_| true, &|| false)?;
    let text = |record: &Record| format!("{} {}", record.text, record.metadata);
    Ok(lines.iter().map(|line| text(&line.record)).collect())
}

fn chunks(disk: &SimDisk) -> Vec<PathBuf> {
    let paths = disk.paths().into_iter();
    paths.filter(|path| path.extension().is_some()).collect()
}

#[test]
fn restart_resumes_from_the_saved_state() {
    let disk = SimDisk::default();
    let mut machine = open(&disk);
    push(&mut machine, 1, 10_000);
    commit(&mut machine, 1);
    // These lines are not saved. The first push creates a chunk, and the second push does not.
    for (index, bytes) in [(2, 10_000), (3, 1 << 30)] {
        push(&mut machine, index, bytes);
        let committed = machine.commit(LogId::new(SAVE_EVERY + 1, 1), &LibraryState::default());
        committed.expect("commit should succeed");
    }
    assert_eq!(
        (mail_lines(&machine).unwrap().len(), chunks(&disk).len()),
        (6, 2)
    );
    drop(machine);

    let mut machine = open(&disk);
    let (position, library) = machine.last_persisted();
    assert_eq!(
        (position.index, &library.0[..]),
        (SAVE_EVERY, &b"library"[..])
    );
    let first = [r#"line 1.1 {id="1"}"#, r#"line 1.2 {id="1"}"#];
    assert_eq!(mail_lines(&machine).unwrap(), first);
    push(&mut machine, 2, 10_000);
    commit(&mut machine, 2);
    assert_eq!(
        (mail_lines(&machine).unwrap().len(), chunks(&disk).len()),
        (4, 2)
    );

    // The files of expired chunks are kept while a reader still holds the old state.
    let reader = machine.logs.clone();
    push(&mut machine, 3, 0);
    commit(&mut machine, 3);
    assert_eq!(
        (mail_lines(&machine).unwrap().len(), chunks(&disk).len()),
        (2, 3)
    );
    let read = reader.select(0..Time::MAX, false, 100, |_| true, |_| true, &|| false);
    assert_eq!(read.expect("files should still exist").len(), 8);
    drop(reader);
    assert_eq!(chunks(&disk).len(), 1);
}

#[test]
fn timestamps_are_read_without_lines() {
    let disk = SimDisk::default();
    let mut machine = open(&disk);
    push(&mut machine, 1, 10_000);
    let read = |machine: &Machine, needed: &str, share_points| {
        let [unit] = &machine.logs.read_units(0..12, false, |_| true)[..] else {
            panic!("expected one chunk");
        };
        let times = unit.read_times(|name| name == needed, |_, _| share_points);
        let times = times.expect("files should be intact")?;
        let times = times.into_iter();
        Some(times.map(|(_, times)| times).collect::<Vec<_>>())
    };
    for is_in_file in [false, true] {
        if is_in_file {
            commit(&mut machine, 1);
        }
        assert_eq!(read(&machine, "", false), Some(vec![vec![11]; 2]));
        assert_eq!(read(&machine, "", true), Some(vec![vec![11; 2]; 2]));
        // All lines have `id` in their metadata.
        assert_eq!(read(&machine, "id", true), None);
    }
}

#[test]
fn snapshot_transfers_chunks_and_new_lines() {
    let disk = SimDisk::default();
    let other = SimDisk::default();
    let mut machine = open(&disk);
    let mut lagging = open(&other);
    push(&mut lagging, 1, 10_000);
    commit(&mut lagging, 1);
    for index in 1..4 {
        push(&mut machine, index, 10_000);
    }
    // The last lines are not in a chunk yet, and the chunks have not been written to files yet.
    push(&mut machine, 4, 1 << 30);
    let mut view = machine.snapshot().expect("snapshot should succeed");
    let mut bytes = Vec::new();
    view.write_to(&mut bytes)
        .expect("snapshot should be written");
    commit(&mut machine, 4);

    // Without a commit, a restart returns to the old state.
    lagging
        .restore(&mut &bytes[..])
        .expect("snapshot should be intact");
    assert_eq!(mail_lines(&lagging).unwrap(), mail_lines(&machine).unwrap());
    drop(lagging);
    let mut lagging = open(&other);
    assert_eq!(
        (mail_lines(&lagging).unwrap().len(), chunks(&other).len()),
        (2, 1)
    );

    let truncated = lagging.restore(&mut &bytes[..bytes.len() - 1]);
    assert_eq!(truncated.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    lagging
        .restore(&mut &bytes[..])
        .expect("snapshot should be intact");
    commit(&mut lagging, 4);
    drop(lagging);
    let lagging = open(&other);
    assert_eq!(mail_lines(&lagging).unwrap(), mail_lines(&machine).unwrap());
    assert_eq!(lagging.digest(), machine.digest());
    assert_eq!(chunks(&other).len(), 3);
}

#[test]
fn failed_restore_removes_its_files() {
    let mut machine = open(&SimDisk::default());
    (1..4).for_each(|index| push(&mut machine, index, 10_000));
    let mut bytes = Vec::new();
    machine.snapshot().unwrap().write_to(&mut bytes).unwrap();

    let disk = SimDisk::default();
    let mut other = open(&disk);
    push(&mut other, 1, 10_000);
    commit(&mut other, 1);
    let before = chunks(&disk);
    let truncated = other.restore(&mut &bytes[..bytes.len() - 1]);
    assert_eq!(truncated.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    assert_eq!(chunks(&disk), before);
}

#[test]
fn deduplication_survives_restart_and_snapshot() {
    let disk = SimDisk::default();
    let mut machine = open(&disk);
    push(&mut machine, 1, 10_000);
    commit(&mut machine, 1);
    assert_eq!(chunks(&disk).len(), 1);
    drop(machine);
    let mut machine = open(&disk);
    let mut other = open(&SimDisk::default());
    let mut view = machine.snapshot().unwrap();
    let mut bytes = Vec::new();
    view.write_to(&mut bytes)
        .expect("snapshot should be written");
    other
        .restore(&mut &bytes[..])
        .expect("snapshot should be intact");
    for machine in [&mut machine, &mut other] {
        assert_eq!(apply_lines(machine, 1, 10_000), 0);
        push(machine, 2, 10_000);
    }
    assert_eq!(machine.digest(), other.digest());
}

#[test]
fn files_of_another_version_are_rejected() {
    let disk = SimDisk::default();
    commit(&mut open(&disk), 1);
    disk.change(&PathBuf::from("lines/state"), |bytes| {
        bytes[4] ^= 1;
        let checksum = crc32c::crc32c(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    });
    let opened = ChunkStore::open(Arc::new(disk.clone()), "lines".into());
    assert!(opened.is_err_and(|error| error.to_string().contains("another version")));
}

#[test]
fn files_are_private_in_an_existing_directory() {
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
    let mut machine = Machine::new(ChunkStore::open_real(dir.path().into()).unwrap());
    push(&mut machine, 1, 10_000);
    commit(&mut machine, 1);
    for name in ["state", "0-1.parquet"] {
        let file = fs::metadata(dir.path().join(name)).unwrap();
        assert_eq!(file.permissions().mode() & 0o777, 0o600, "{name}");
    }
}

#[test]
fn directory_is_locked() {
    let disk = SimDisk::default();
    let machine = open(&disk);
    let files = ChunkStore::open(Arc::new(disk.clone()), "lines".into());
    assert!(files.is_err_and(|error| error.to_string().contains("another process")));
    drop(machine);
    open(&disk);
}

#[test]
fn corruption_is_detected() {
    let disk = SimDisk::default();
    let mut machine = open(&disk);
    push(&mut machine, 1, 10_000);
    commit(&mut machine, 1);
    let [path] = &chunks(&disk)[..] else {
        panic!("expected one chunk");
    };
    disk.change(path, |bytes| bytes[20] ^= 1);
    let error = mail_lines(&machine)
        .expect_err("flipped bit should be detected")
        .to_string();
    assert!(error.contains("0-1.parquet is corrupt"), "{error}");
    drop(machine);
    disk.change(&PathBuf::from("lines/state"), |bytes| bytes[20] ^= 1);
    let opened = ChunkStore::open(Arc::new(disk.clone()), "lines".into());
    assert!(opened.is_err_and(|error| error.to_string().contains("state is corrupt")));
}

#[test]
fn undecodable_command_pauses_applying() {
    let context = Context::new(1, SystemTime::UNIX_EPOCH);
    let applied = open(&SimDisk::default()).apply(Bytes::from_static(&[255; 3]), &context);
    assert_eq!(applied.unwrap_err().kind(), io::ErrorKind::Unsupported);
}

#[test]
fn io_errors_are_not_reported_as_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Machine::create(dir.path()).map_err(|error| error.kind());
    let machine = open().unwrap();
    let locked = open().map(drop).expect_err("directory should be locked");
    assert_ne!(locked, io::ErrorKind::InvalidData);
    drop(machine);
    fs::write(dir.path().join("state"), "not what was written").unwrap();
    assert_eq!(open().err(), Some(io::ErrorKind::InvalidData));
}

#[test]
fn reader_of_a_closed_state_removes_no_file_of_the_repaired_state() {
    let disk = SimDisk::default();
    let mut machine = open(&disk);
    push(&mut machine, 1, 10_000);
    commit(&mut machine, 1);
    let reader = machine.logs.clone();
    // Retention removes the first chunk, but the reader still holds it.
    push(&mut machine, 2, 0);
    commit(&mut machine, 2);
    drop(machine);

    disk.remove("lines/state".as_ref()).unwrap();
    let mut repaired = open(&disk);
    push(&mut repaired, 1, 10_000);
    commit(&mut repaired, 1);
    drop(reader);
    assert_eq!(mail_lines(&repaired).unwrap().len(), 2);
}

/// A replica stops if its digest differs, so a change of this value would break rolling upgrades.
#[test]
fn digest_is_stable() {
    let mut machine = open(&SimDisk::default());
    // The first push creates a chunk, and the second one does not.
    for (index, bytes) in [(1, 10_000), (2, 1 << 30)] {
        push(&mut machine, index, bytes);
        commit(&mut machine, index);
    }
    assert_eq!(machine.digest(), Some(11_981_780_052_768_351_785));
}
