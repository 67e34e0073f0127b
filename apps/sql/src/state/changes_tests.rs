//! Tests that a change made on one replica is applied identically on all replicas.

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::Connection;

use crate::fixtures::{TestReplica, dump, unstaged};
use crate::state::catalog::DEFAULT;

/// Transactions that cover the SQLite features with their own storage logic: triggers, full-text
/// search and R-trees.
const TRANSACTIONS: &[&str] = &[
    "CREATE TABLE a (id INTEGER PRIMARY KEY, x TEXT, y BLOB)",
    "INSERT INTO a (x) VALUES ('one'), ('two')",
    "CREATE TABLE b (k TEXT UNIQUE); \
     CREATE TRIGGER t AFTER INSERT ON a BEGIN INSERT INTO b VALUES (new.x || new.id); END",
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)
     INSERT INTO a (x, y) SELECT 'r' || i, zeroblob(i % 300) FROM n",
    "DELETE FROM a WHERE id % 3 = 0",
    "ALTER TABLE a ADD COLUMN z DEFAULT 5; UPDATE a SET x = x || 'q'",
    "DROP TABLE b; DROP TRIGGER t",
    "CREATE VIRTUAL TABLE f USING fts5(text)",
    "INSERT INTO f VALUES ('hello world'), ('the quick fox')",
    "INSERT INTO f SELECT x FROM a LIMIT 500",
    "CREATE VIRTUAL TABLE r USING rtree(id, a, b)",
    "INSERT INTO r SELECT id + 10, id, id + 1 FROM a LIMIT 700",
    "DELETE FROM f WHERE rowid < 100; UPDATE r SET b = b + 1",
    "DELETE FROM a",
    "SAVEPOINT s; INSERT INTO a (x) SELECT text FROM f; ROLLBACK TO s; RELEASE s; \
     PRAGMA user_version = 7",
    "CREATE INDEX i ON a (x); INSERT INTO a (x) SELECT text FROM f",
    "DROP TABLE a",
];

#[test]
fn transaction_changes_reach_all_replicas() {
    let mut leader = TestReplica::new();
    let mut follower = TestReplica::new();
    let plain = Connection::open_in_memory().expect("in-memory database should open");
    for statements in TRANSACTIONS {
        plain.execute_batch(statements).expect(statements);
        // A rolled-back transaction leaves pages in the WAL.
        leader.write(
            "CREATE TABLE junk AS SELECT * FROM sqlite_schema; CREATE INDEX k ON junk (sql)",
        );
        let change = unstaged(leader.write(statements));
        assert!(
            leader.apply(&change) && follower.apply(&change),
            "{statements}"
        );
        let expected = dump(&plain);
        assert_eq!(leader.dump(), expected, "{statements}");
        assert_eq!(follower.dump(), expected, "{statements}");
    }
    assert_eq!(leader.file(DEFAULT).stamp(), follower.file(DEFAULT).stamp());
}

#[test]
fn no_change_is_missed_after_a_wal_restart() {
    let mut replica = TestReplica::new();
    let tables = "CREATE TABLE a (x UNIQUE); \
        CREATE TABLE b (x REFERENCES a (x) DEFERRABLE INITIALLY DEFERRED)";
    assert!(replica.apply(&unstaged(replica.write(tables))));
    // After a full checkpoint, the next transaction restarts the WAL. Because that transaction
    // fails, the following transaction restarts the WAL again.
    let checkpoint = "PRAGMA wal_checkpoint";
    let busy = replica.client().query_row(checkpoint, [], |row| row.get(0));
    assert_eq!(busy, Ok(0));
    let rejected = replica.take(
        DEFAULT,
        "INSERT INTO b VALUES (1)",
        &replica.file(DEFAULT).frames,
    );
    assert!(rejected.is_err(), "{rejected:?}");
    assert!(replica.apply(&unstaged(replica.write("INSERT INTO a VALUES (1)"))));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn no_change_is_missed_in_a_large_wal() {
    let mut replica = TestReplica::new();
    // Each block of the WAL index holds 4,096 page numbers.
    let fill = "CREATE TABLE a (x);
         WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000) \
         INSERT INTO a SELECT zeroblob(3000) FROM n";
    assert!(replica.apply(&unstaged(replica.write(fill))));
    assert!(replica.apply(&unstaged(replica.write("UPDATE a SET x = x'01'"))));
    let counted = "SELECT count(*), sum(x = x'01') FROM a";
    let counted = replica
        .client()
        .query_row(counted, [], |row| Ok((row.get(0)?, row.get(1)?)));
    assert_eq!(counted, Ok((5_000, 5_000)));
}

#[test]
fn no_change_is_missed_after_an_external_connection() {
    let mut replica = TestReplica::new();
    let create = unstaged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let path = replica.path(DEFAULT);
    let mut replica = replica.restart(|_| {
        let other = Connection::open(path).expect("connection should open");
        assert_eq!(dump(&other), ["a: []"]);
    });
    // The whole log is replayed.
    assert!(replica.apply(&create));
    assert!(replica.apply(&unstaged(replica.write("INSERT INTO a VALUES (1)"))));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn undetectable_changes_are_not_treated_as_empty() {
    let mut replica = TestReplica::new();
    let other = TestReplica::new();
    assert!(replica.apply(&unstaged(
        replica.write("CREATE TABLE a (x); INSERT INTO a VALUES (1)")
    )));
    let missed = replica.take(DEFAULT, "UPDATE a SET x = 2", &other.file(DEFAULT).frames);
    assert!(missed.is_err(), "{missed:?}");
    let empty = replica.take(DEFAULT, "UPDATE a SET x = x", &replica.file(DEFAULT).frames);
    assert_eq!(empty.expect("no-op transaction should succeed"), None);
}

#[test]
fn only_one_of_two_conflicting_changes_applies() {
    let mut replica = TestReplica::new();
    let create = unstaged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let [one, other] =
        [1, 2].map(|x| unstaged(replica.write(&format!("INSERT INTO a VALUES ({x})"))));
    assert!(replica.apply(&one));
    assert!(!replica.apply(&other));
    // A duplicate is also rejected.
    assert!(!replica.apply(&one));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn apply_rolls_back_a_client_transaction() {
    let mut replica = TestReplica::new();
    let change = unstaged(replica.write("CREATE TABLE a (x)"));
    let client = Arc::new(Mutex::new(replica.client()));
    let permit = replica.permit();
    let interrupt;
    {
        let client = client.lock();
        client
            .execute_batch("BEGIN IMMEDIATE; CREATE TABLE b (x)")
            .expect("write transaction should begin");
        interrupt = client.get_interrupt_handle();
    }
    permit.begin_writing(&client, interrupt);
    assert!(replica.apply(&change));
    assert!(client.lock().is_autocommit());
}

#[test]
fn preempted_writer_proposes_nothing() {
    let mut replica = TestReplica::new();
    let change = unstaged(replica.write("CREATE TABLE a (x)"));
    let client = Arc::new(Mutex::new(replica.client()));
    let permit = replica.permit();
    std::thread::scope(|scope| {
        let writes = client.lock();
        writes
            .execute_batch("BEGIN IMMEDIATE")
            .expect("write transaction should begin");
        permit.begin_writing(&client, writes.get_interrupt_handle());
        let applied = scope.spawn(|| replica.apply(&change));
        let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) \
            SELECT count(*) FROM n";
        let ended = writes.query_row(endless, [], |row| row.get::<_, i64>(0));
        assert!(
            ended.is_err(),
            "the state machine should interrupt the statement"
        );
        // Waiting for the change here would deadlock, because the state machine is waiting for this
        // connection.
        assert!(!permit.end_writing());
        drop(writes);
        assert!(applied.join().expect("thread should not panic"));
    });
}
