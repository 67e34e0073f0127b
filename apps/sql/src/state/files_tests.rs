//! Tests of the state machine's files: their format and permissions, corruption and I/O errors.

use std::os::unix::fs::PermissionsExt;
use std::{fs, io};

use apps_common::Restorable;
use littleraft_test_support::until;
use rusqlite::Connection;

use crate::files::pages::{Page, PagesError};
use crate::fixtures::{TestReplica, staged, unstaged};
use crate::state::catalog::DEFAULT;
use crate::state::command::Action;
use crate::state::machine::Machine;

#[test]
fn corrupt_or_missing_catalog_is_reported_as_corruption() {
    let mut replica = TestReplica::new();
    assert!(replica.apply(&unstaged(replica.write("CREATE TABLE a (x)"))));
    let directory = replica.dir.path();
    let catalog = replica.dir.path().join("catalog");
    let mut bytes = fs::read(&catalog).expect("file should exist");
    bytes[0] ^= 1;
    fs::write(&catalog, bytes).expect("file should be writable");
    assert!(Machine::open(directory).is_err_and(|error| error.is_corruption()));
    fs::remove_file(catalog).expect("file should exist");
    assert!(Machine::open(directory).is_err_and(|error| error.is_corruption()));
}

#[test]
fn corrupt_staged_pages_stop_the_replica() {
    let mut replica = TestReplica::new();
    let [first, last] = staged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&first));
    let path = replica.dir.path().join("staged-0000000000000001");
    let mut bytes = fs::read(&path).expect("file should exist");
    bytes[5_000] ^= 1;
    fs::write(path, bytes).expect("file should be writable");
    let error = replica.apply_error(&last);
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}

#[test]
fn staged_change_can_be_retried_after_an_io_error() {
    let mut replica = TestReplica::new();
    let [first, last] = staged(replica.write("CREATE TABLE a (x)"));
    // A directory in place of a file makes the system calls fail.
    let path = replica.dir.path().join("staged-0000000000000001");
    fs::create_dir(&path).unwrap();
    assert_eq!(
        replica.apply_error(&first).kind(),
        io::ErrorKind::IsADirectory
    );
    fs::remove_dir(&path).unwrap();
    assert!(replica.apply(&first));

    let database = replica.database(DEFAULT);
    until("the database is closed", || database.close_if_idle());
    let path = replica.path(DEFAULT);
    let moved = replica.dir.path().join("moved");
    fs::rename(&path, &moved).unwrap();
    fs::create_dir(&path).unwrap();
    assert_eq!(
        replica.apply_error(&last).kind(),
        io::ErrorKind::IsADirectory
    );
    // The check of a replayed archive must not report corruption either.
    let error = replica.machine.check().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
    fs::remove_dir(&path).unwrap();
    fs::rename(&moved, &path).unwrap();
    assert!(replica.apply(&last));
    assert_eq!(replica.dump(), ["a: []"]);
}

#[test]
fn failed_read_is_not_corruption() {
    let error = rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_IOERR_READ);
    assert!(!PagesError::from(rusqlite::Error::SqliteFailure(error, None)).is_corruption());
}

#[test]
fn fork_can_be_retried_after_an_io_error() {
    let mut replica = TestReplica::new();
    let change = unstaged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&change));
    let fork = Action::Fork(DEFAULT.into(), "copy".into(), Default::default());
    let path = replica.dir.path().join("databases/copy.2.1.sqlite");
    fs::create_dir(&path).unwrap();
    assert_eq!(
        replica.apply_error(&fork).kind(),
        io::ErrorKind::IsADirectory
    );
    fs::remove_dir(&path).unwrap();
    assert!(replica.apply(&fork));
    assert_eq!(replica.file("copy").stamp(), replica.file(DEFAULT).stamp());
}

#[test]
fn files_are_private() {
    let mut replica = TestReplica::new().restart(|directory| {
        fs::write(directory.join("upload-unfinished"), "").expect("file should be writable");
    });
    let [first, _] = staged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&first));
    let directory = replica.dir.path();
    let files: Vec<_> = [directory.to_owned(), directory.join("databases")]
        .iter()
        .flat_map(|dir| fs::read_dir(dir).unwrap())
        .map(|entry| entry.unwrap().path())
        .collect();
    assert_eq!(files.len(), 6, "{files:?}");
    for file in files {
        let mode = file
            .metadata()
            .expect("file should exist")
            .permissions()
            .mode();
        assert_eq!(mode & 0o077, 0, "{}", file.display());
    }
}

#[test]
fn empty_database_matches_the_one_that_sqlite_creates() {
    let dir = tempfile::tempdir().unwrap();
    let file = Connection::open(dir.path().join("empty.sqlite")).unwrap();
    file.execute_batch("PRAGMA journal_mode = WAL").unwrap();
    assert_eq!(Page::read(&file, 1), Ok(Some(Page::of_empty_database())));
}
