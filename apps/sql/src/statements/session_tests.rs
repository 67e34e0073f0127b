//! Tests of sessions and failed transactions on a single-replica cluster.

use std::os::unix::fs::FileExt;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use littleraft_test_support::until;
use rusqlite::Connection;

use crate::failure::Failure;
use crate::fixtures::{TestDatabase, code, query};
use crate::statements::hrana::Statements;
use crate::statements::session::Freshness;
use crate::statements::streams::Streams;

#[test]
fn rolled_back_transaction_does_not_continue() {
    let database = TestDatabase::new();
    let mut client = database.session();
    for sql in ["BEGIN", "INSERT INTO t VALUES (1)"] {
        assert_eq!(code(&mut client, sql), None);
    }
    client.abort_transaction();
    for sql in ["INSERT INTO t VALUES (2)", "SELECT x FROM t", "COMMIT"] {
        assert_eq!(code(&mut client, sql), Some("SQLITE_BUSY"), "{sql}");
    }
    assert!(database.rows().is_empty());
    // The client has received the error and can start a new transaction.
    assert_eq!(code(&mut client, "INSERT INTO t VALUES (3)"), None);
    assert_eq!(database.rows(), [3]);
}

#[test]
fn write_after_an_outdated_read_is_rejected() {
    let database = TestDatabase::new();
    let mut client = database.session();
    assert_eq!(code(&mut client, "BEGIN"), None);
    assert_eq!(query(&mut client, "SELECT count(*) FROM t"), Ok(vec![0]));
    let inserted = code(&mut database.session(), "INSERT INTO t VALUES (1)");
    assert_eq!(inserted, None);
    assert_eq!(query(&mut client, "SELECT count(*) FROM t"), Ok(vec![0]));
    let late = code(&mut client, "INSERT INTO t SELECT 10 + count(*) FROM t");
    assert_eq!(late, Some("SQLITE_BUSY"));
    assert_eq!(code(&mut client, "ROLLBACK"), None);
    assert_eq!(database.rows(), [1]);
}

#[test]
fn deferred_foreign_keys_are_checked_at_commit() {
    let database = TestDatabase::new();
    let mut client = database.session();
    let create = "CREATE TABLE r (t REFERENCES k (id) DEFERRABLE INITIALLY DEFERRED)";
    for sql in [
        "CREATE TABLE k (id INTEGER PRIMARY KEY)",
        create,
        "BEGIN",
        "INSERT INTO r VALUES (1)",
    ] {
        assert_eq!(code(&mut client, sql), None, "{sql}");
    }
    assert_eq!(code(&mut client, "COMMIT"), Some("SQLITE_CONSTRAINT"));
    // In SQLite, the transaction would still be open, so this insert must not be committed on its
    // own.
    let repair = code(&mut client, "INSERT INTO k VALUES (1)");
    assert_eq!(repair, Some("SQLITE_BUSY"));
    for sql in [
        "ROLLBACK",
        "BEGIN",
        "INSERT INTO r VALUES (1)",
        "INSERT INTO k VALUES (1)",
        "COMMIT",
    ] {
        assert_eq!(code(&mut client, sql), None, "{sql}");
    }
    assert_eq!(query(&mut client, "SELECT t FROM r"), Ok(vec![1]));
}

#[test]
fn autocommit_statement_is_atomic() {
    let database = TestDatabase::new();
    let mut client = database.session();
    // This fails at the third row.
    let failing =
        "INSERT INTO t SELECT abs(value - 9223372036854775806) FROM json_each('[1, 2, -2]')";
    assert!(code(&mut client, failing).is_some());
    assert!(database.rows().is_empty());
    assert!(client.is_autocommit());
}

#[test]
fn stale_read_request_cannot_write() {
    let database = TestDatabase::new();
    let mut client = database.session_with(Freshness::Stale);
    assert_eq!(query(&mut client, "SELECT count(*) FROM t"), Ok(vec![0]));
    let written = code(&mut client, "INSERT INTO t VALUES (1)");
    assert_eq!(written, Some("SQLITE_READONLY"));
    assert!(database.rows().is_empty());
}

#[test]
fn each_migration_statement_sees_the_previous_schema() {
    let database = TestDatabase::new();
    let mut client = database.session();
    for migration in [
        "ALTER TABLE t ADD COLUMN y; INSERT INTO t VALUES (1, 2)",
        "ALTER TABLE t RENAME COLUMN y TO z; ALTER TABLE t RENAME COLUMN z TO w",
        "CREATE TABLE n (x); INSERT INTO n SELECT w FROM t; DROP TABLE t; \
         ALTER TABLE n RENAME TO t",
        "ALTER TABLE t ADD COLUMN y; BEGIN; UPDATE t SET (x, y) = (SELECT * FROM t); COMMIT",
    ] {
        assert_eq!(client.execute_all(migration), Ok(()), "{migration}");
    }
    assert_eq!(database.rows(), [2]);
}

#[test]
fn results_use_the_latest_schema() {
    let results = TestDatabase::new().pipeline(&[
        "ALTER TABLE t ADD COLUMN y",
        "SELECT * FROM t",
        "CREATE INDEX i ON t (y)",
        "PRAGMA index_info(i)",
    ]);
    assert_eq!(results[1]["cols"][1]["name"], "y", "{results:?}");
    assert_eq!(results[3]["rows"][0][2]["value"], "y", "{results:?}");
}

#[test]
fn transaction_sees_schema_changes_before_its_first_read() {
    let database = TestDatabase::new();
    let mut client = database.session();
    let mut other = database.session();
    assert_eq!(client.execute_all("SELECT * FROM t; BEGIN"), Ok(()));
    assert_eq!(code(&mut other, "ALTER TABLE t ADD COLUMN y"), None);
    // Loading the schema does not take a snapshot, so the other client's commit does not cause a
    // conflict.
    assert_eq!(code(&mut client, "SAVEPOINT s"), None);
    assert_eq!(code(&mut other, "INSERT INTO t VALUES (1, 0)"), None);
    let written = client.execute_all("INSERT INTO t VALUES (2, 0); COMMIT");
    assert_eq!(written, Ok(()));
    assert_eq!(database.rows(), [1, 2]);
}

#[test]
fn read_waits_for_a_committed_but_unapplied_table() {
    let database = TestDatabase::new();
    let service = &database.service;
    // A leader performs one read barrier before it serves its first request.
    database.pipeline(&["SELECT 1"]);
    let command = database.command("CREATE TABLE n (x)");
    // This lock keeps the replica from applying.
    let lock = Connection::open(&database.file().stored.path).expect("connection should open");
    lock.execute_batch("BEGIN IMMEDIATE")
        .expect("write lock should be acquired");
    let _proposed = service.replica.propose(command);
    until("the entry is committed", || {
        let status = service.replica.status();
        status.committed > status.applied
    });
    let mut reader = database.session();
    let mut describer = database.session();
    let (sender, responses) = mpsc::channel();
    thread::scope(|scope| {
        let sql = "SELECT x FROM n";
        scope.spawn(|| sender.send(query(&mut reader, sql).map(drop)));
        scope.spawn(|| sender.send(describer.describe(sql, |_| ())));
        scope.spawn(|| {
            let code = database.pipeline(&[sql])[0]["code"].clone();
            sender.send(
                code.is_null()
                    .then_some(())
                    .ok_or_else(Failure::write_permit_lost),
            )
        });
        // Any response before the lock is released would be stale.
        let early = responses.recv_timeout(Duration::from_millis(300));
        drop(lock);
        assert!(early.is_err(), "{early:?}");
    });
    assert_eq!(
        responses.try_iter().collect::<Vec<_>>(),
        [Ok(()), Ok(()), Ok(())]
    );
}

#[test]
fn failed_statement_keeps_the_same_rows_as_sqlite() {
    let database = TestDatabase::new();
    let plain = Connection::open_in_memory().expect("in-memory database should open");
    let mut client = database.session();
    for sql in [
        "CREATE TABLE u (x INTEGER UNIQUE) STRICT",
        "CREATE TABLE s (x INTEGER) STRICT",
        "INSERT OR FAIL INTO u VALUES (1), (2), (1), (3)",
        "INSERT INTO u VALUES (4), (1)",
        "INSERT OR ROLLBACK INTO u VALUES (5), (1)",
        "INSERT INTO s VALUES (6), ('text')",
        "BEGIN",
        "INSERT INTO u VALUES (7)",
        "INSERT OR ROLLBACK INTO u VALUES (1)",
        "INSERT INTO u VALUES (8)",
        "COMMIT",
    ] {
        let expected = plain.execute_batch(sql).map_err(Failure::from);
        assert_eq!(query(&mut client, sql).map(drop), expected, "{sql}");
        assert_eq!(client.is_autocommit(), plain.is_autocommit(), "{sql}");
    }
    let all = "SELECT x FROM u UNION ALL SELECT x FROM s ORDER BY x";
    assert_eq!(query(&mut database.session(), all), Ok(vec![1, 2, 8]));
}

#[test]
fn rolled_back_transaction_reports_busy_instead_of_a_missing_table() {
    let database = TestDatabase::new();
    let mut client = database.session();
    assert_eq!(client.execute_all("BEGIN; CREATE TABLE n (x)"), Ok(()));
    client.abort_transaction();
    let inserted = code(&mut client, "INSERT INTO n VALUES (1)");
    assert_eq!(inserted, Some("SQLITE_BUSY"));
}

#[test]
fn only_row_changes_are_counted() {
    let database = TestDatabase::new();
    database.pipeline(&[
        "CREATE TABLE n (x)",
        "CREATE VIEW v AS SELECT 1",
        "CREATE VIRTUAL TABLE r USING rtree(id, a, b)",
    ]);
    for sql in [
        "DROP TABLE n",
        "DROP VIEW v",
        "SELECT * FROM r",
        "DROP TABLE r",
    ] {
        let results = database.pipeline(&["INSERT INTO t VALUES (1), (2)", sql]);
        let counts = [0, 1].map(|index| results[index]["affected_row_count"].as_u64());
        assert_eq!(counts, [Some(2), Some(0)], "{sql}");
    }
}

#[test]
fn temporary_objects_are_denied() {
    let database = TestDatabase::new();
    for sql in [
        "CREATE TEMP TABLE n (x)",
        "CREATE TEMP VIEW v AS SELECT 1",
        "CREATE TEMP TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END",
        "CREATE TABLE temp.n (x)",
        "CREATE TABLE \"TEMP\".n AS SELECT 1",
        "CREATE VIEW temp.v AS SELECT 1",
        "CREATE TRIGGER temp.g AFTER INSERT ON t BEGIN SELECT 1; END",
        "CREATE VIRTUAL TABLE temp.f USING fts5(x)",
    ] {
        let rejected = code(&mut database.session(), sql);
        assert_eq!(rejected, Some("SQLITE_AUTH"), "{sql}");
    }
}

#[test]
fn explained_statement_is_not_executed() {
    let database = TestDatabase::new();
    let results = database.pipeline(&[
        "EXPLAIN BEGIN IMMEDIATE",
        "INSERT INTO t VALUES (1)",
        "EXPLAIN DELETE FROM t",
        "EXPLAIN SAVEPOINT s",
        "BEGIN",
        "INSERT INTO t VALUES (2)",
        "EXPLAIN COMMIT",
        "EXPLAIN QUERY PLAN ROLLBACK",
        "INSERT INTO t VALUES (3)",
        "ROLLBACK",
        "BEGIN TRANSACTION READONLY",
        "EXPLAIN DELETE FROM t",
    ]);
    assert!(
        results.iter().all(|result| result["code"].is_null()),
        "{results:?}"
    );
    assert_eq!(results[2]["affected_row_count"], 0);
    assert_eq!(database.rows(), [1]);
}

#[test]
fn runtime_corruption_is_reported_as_database_corrupt() {
    let database = TestDatabase::new();
    let path = &database.file().stored.path;
    let other = Connection::open(path).expect("connection should open");
    other
        .execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")
        .expect("checkpoint should succeed");
    let file = std::fs::File::options().write(true).open(path);
    let corrupted = file.and_then(|file| file.write_all_at(&[7; 100], 4096));
    corrupted.expect("file should be writable");
    let read = code(&mut database.session(), "SELECT x FROM t");
    assert_eq!(read, Some("DATABASE_CORRUPT"));
}

#[test]
fn idle_transaction_does_not_survive_its_state_machine() {
    let database = TestDatabase::new();
    let streams = Streams::new(10);
    let mut session = database.session();
    query(&mut session, "BEGIN").unwrap();
    query(&mut session, "SELECT x FROM t").unwrap();
    let baton = streams.put(session).unwrap();
    database.service.replica.stop().wait().unwrap();
    let resumed = streams.take(&baton, database.default_database().id);
    assert_eq!(
        resumed.err().map(|failure| failure.code),
        Some("STREAM_EXPIRED")
    );
}

#[test]
fn failed_statement_leaves_no_snapshot_behind() {
    let database = TestDatabase::new();
    let mut session = database.session();
    let mut other = database.session();
    let create =
        "CREATE VIRTUAL TABLE r USING rtree(id, low, high); INSERT INTO r VALUES (1, 1, 2)";
    assert_eq!(session.execute_all(create), Ok(()));
    let failing = "INSERT OR ROLLBACK INTO r VALUES (2, 1, 2), (3, 5, 2)";
    for round in 1..=3 {
        assert_eq!(code(&mut session, failing), Some("SQLITE_CONSTRAINT"));
        database.pipeline(&[failing, "INSERT INTO t VALUES (0)"]);
        assert_eq!(code(&mut other, "INSERT INTO t VALUES (0)"), None);
        assert_eq!(
            database.pipeline(&["INSERT INTO t VALUES (0)"])[0].get("message"),
            None
        );
        let count = query(&mut session, "SELECT count(*) FROM t");
        assert_eq!(count, Ok(vec![3 * round]));
    }
}

#[test]
fn every_committed_state_can_be_imported() {
    let database = TestDatabase::new();
    let script = "CREATE TABLE c (x CHECK (x > 0)); PRAGMA ignore_check_constraints = ON;
        INSERT INTO c VALUES (0); INSERT INTO t VALUES (1);
        CREATE VIRTUAL TABLE f USING fts4(x, content=t)";
    assert_eq!(database.session().execute_all(script), Ok(()));
    database.reimport();
    assert_eq!(database.rows(), [1]);
}
