//! Tests that readers cannot make a database's WAL grow without limit.

use std::sync::{Arc, mpsc};
use std::{fs, thread};

use littleraft_test_support::until;

use crate::files::directory::aux_path;
use crate::files::new_file::NewFile;
use crate::files::view::View;
use crate::fixtures::{TestDatabase, TestReplica, code, pipeline_body, query, unstaged};
use crate::state::catalog::DEFAULT;
use crate::statements::hrana::Statements;

const REWRITE: &str = "REPLACE INTO t (rowid, x) VALUES (1, randomblob(3000000))";

fn wal_bytes(database: &TestDatabase) -> u64 {
    let path = aux_path(&database.file().stored.path, "-wal");
    fs::metadata(path).unwrap().len()
}

/// Rewrites one row until the WAL shrinks.
fn write_until_truncated(database: &TestDatabase) {
    let mut writer = database.session();
    let mut largest = 0;
    while wal_bytes(database) >= largest {
        largest = wal_bytes(database);
        assert!(largest < 64 << 20, "the WAL has grown to {largest} bytes");
        assert_eq!(code(&mut writer, REWRITE), None);
    }
}

#[test]
fn readers_that_pin_an_oversized_wal_are_aborted() {
    let database = TestDatabase::new();
    let config = r#"{"statement_timeout_ms": 600000}"#;
    let (status, _) = database.send("POST", "/v1/namespaces/default/config", config);
    assert_eq!(status, 200);
    let mut idle = database.session();
    let mut unused = database.session();
    assert_eq!(code(&mut unused, "BEGIN"), None);
    assert_eq!(code(&mut idle, "BEGIN"), None);
    assert_eq!(query(&mut idle, "SELECT count(*) FROM t"), Ok(vec![0]));

    let mut running = database.session();
    let (started, has_started) = mpsc::channel();
    let running = thread::spawn(move || {
        let endless = "WITH RECURSIVE n(i) AS (SELECT count(*) FROM t UNION ALL SELECT i FROM n) \
                       SELECT i FROM n";
        running.execute(endless, &mut |prepared| {
            let mut rows = prepared.statement.raw_query();
            rows.next()?;
            started.send(()).unwrap();
            while rows.next()?.is_some() {
                thread::yield_now();
            }
            Ok(())
        })
    });
    has_started.recv().unwrap();

    write_until_truncated(&database);
    assert_eq!(running.join().unwrap().unwrap_err().code, "SQLITE_BUSY");
    // The transaction must not continue with a newer snapshot.
    for sql in ["SELECT count(*) FROM t", "COMMIT"] {
        assert_eq!(code(&mut idle, sql), Some("SQLITE_BUSY"));
    }
    for session in [&mut idle, &mut unused] {
        assert_eq!(query(session, "SELECT count(*) FROM t"), Ok(vec![1]));
    }
}

#[test]
fn view_keeps_its_state_without_pinning_the_wal() {
    let mut replica = TestReplica::new();
    replica.write_and_apply("CREATE TABLE t (x)");
    replica.write_and_apply(REWRITE);
    let file = replica.file(DEFAULT);
    let view = View::open(Arc::clone(&file)).unwrap();
    let stamp = file.stamp();
    for _ in 0..6 {
        replica.write_and_apply(REWRITE);
    }
    let wal = fs::metadata(aux_path(&file.stored.path, "-wal")).unwrap();
    assert!(wal.len() < 12 << 20, "the WAL has {} bytes", wal.len());

    // Receiving verifies the pages against the stamp's checksum.
    let mut bytes = Vec::new();
    view.write_to(&mut bytes).unwrap();
    let copy = NewFile::receive(replica.dir.path(), &mut &bytes[..]).unwrap();
    assert_eq!(copy.stamp, stamp);
}

#[test]
fn view_survives_replacement_by_a_smaller_database() {
    let database = TestDatabase::new();
    let (_, small_file) = database.send("GET", "/file", "");
    let insert = "INSERT INTO t VALUES (randomblob(100000))";
    assert_eq!(code(&mut database.session(), insert), None);
    let (_, expected) = database.send("GET", "/file", "");
    let view = View::open(database.file()).unwrap();
    assert_eq!(database.send("PUT", "/file", small_file).0, 204);
    let mut actual = Vec::new();
    view.write_plain(&mut actual).unwrap();
    assert!(actual == expected);
}

impl TestReplica {
    fn write_and_apply(&mut self, sql: &str) {
        let action = unstaged(self.write(sql));
        assert!(self.apply(&action));
    }
}

#[test]
fn wal_shrinks_once_its_readers_are_gone() {
    let database = TestDatabase::new();
    let mut reader = database.session();
    for sql in ["BEGIN", "SELECT count(*) FROM t"] {
        assert_eq!(code(&mut reader, sql), None);
    }
    for _ in 0..3 {
        assert_eq!(code(&mut database.session(), REWRITE), None);
    }
    // Readers are not disturbed below the limit.
    database.service.state().databases.shrink_wals();
    assert_eq!(query(&mut reader, "SELECT count(*) FROM t"), Ok(vec![0]));
    assert!(wal_bytes(&database) > 8 << 20);
    drop(reader);
    // The background thread may be checkpointing concurrently.
    until("the WAL is empty", || {
        database.service.state().databases.shrink_wals();
        wal_bytes(&database) == 0
    });
}

#[test]
fn shrinking_does_not_invalidate_a_current_snapshot() {
    let database = TestDatabase::new();
    let mut session = database.session();
    let insert = "INSERT INTO t VALUES (zeroblob(9000000))";
    for sql in [insert, "BEGIN", "SELECT count(*) FROM t"] {
        assert_eq!(code(&mut session, sql), None);
    }
    database.service.state().databases.shrink_wals();
    for sql in ["INSERT INTO t VALUES (1)", "COMMIT"] {
        assert_eq!(code(&mut session, sql), None);
    }
}

#[test]
fn writes_are_rejected_while_an_uninterruptible_reader_pins_an_overfull_wal() {
    let database = TestDatabase::new();
    // This connection is not registered with the pool, so it cannot be aborted.
    let reader = database.client();
    let reader = reader.connection.lock();
    let insert = "INSERT INTO t VALUES (1)";
    assert_eq!(code(&mut database.session(), insert), None);
    reader.execute_batch("BEGIN").unwrap();
    reader.query_row("SELECT x FROM t", [], |_| Ok(())).unwrap();
    // Extend the WAL with zeros, which SQLite ignores. This is much faster than writing enough
    // pages to reach that size.
    let path = aux_path(&database.file().stored.path, "-wal");
    let wal = fs::File::options().write(true).open(path).unwrap();
    wal.set_len(65 << 20).unwrap();

    assert_eq!(code(&mut database.session(), insert), Some("SQLITE_BUSY"));
    let send = || database.send("POST", "/v2/pipeline", pipeline_body(&[insert]));
    assert_eq!(send().0, 503);
    assert_eq!(database.rows(), [1]);
    reader.execute_batch("ROLLBACK").unwrap();
    assert_eq!(send().0, 200);
    assert_eq!(database.rows(), [1, 1]);
    assert!(wal_bytes(&database) < 1 << 20);
}

/// Reads of all databases would wait for a checkpoint on the apply thread.
#[test]
fn writer_checkpoints_instead_of_the_state_machine() {
    let database = TestDatabase::new();
    let mut session = database.session();
    let insert = "INSERT INTO t VALUES (zeroblob(5000000))";
    assert_eq!(code(&mut session, insert), None);
    assert!(database.file_bytes() < 100_000);
    assert_eq!(code(&mut session, "BEGIN IMMEDIATE"), None);
    assert!(database.file_bytes() > 5_000_000);
    assert_eq!(
        session.execute_all("INSERT INTO t VALUES (1); COMMIT"),
        Ok(())
    );
    assert!(database.file().frames.committed().unwrap() < 10);
}
