//! Tests that `changes()` and `last_insert_rowid()` match an ordinary SQLite connection.

use rusqlite::Connection;

use crate::fixtures::{TestDatabase, query};

#[test]
fn counters_match_sqlite_after_full_text_writes() {
    let database = TestDatabase::new();
    let oracle = Connection::open_in_memory().unwrap();
    let mut session = database.session();
    let create = "CREATE TABLE notes (body)";
    oracle.execute_batch(create).unwrap();
    query(&mut session, create).unwrap();
    for sql in [
        "INSERT INTO notes VALUES ('first')",
        "CREATE VIRTUAL TABLE five USING fts5(body)",
        "CREATE VIRTUAL TABLE four USING fts4(body)",
        "CREATE TRIGGER reindex AFTER UPDATE ON notes \
         BEGIN INSERT INTO five VALUES (new.body); END",
        "INSERT INTO notes VALUES ('a'), ('b'), ('c')",
        "UPDATE notes SET body = body || 'x'",
        "INSERT INTO notes SELECT 'e' WHERE changes() = 4",
        "INSERT INTO four (docid, body) VALUES (40, 'one'), (41, 'two')",
        "CREATE TABLE unrelated (x)",
        "INSERT INTO five (rowid, body) VALUES (50, 'one'), (51, 'two'), (52, 'three')",
        "DELETE FROM notes WHERE body = 'missing'",
        "UPDATE four SET body = 'three'",
        "DELETE FROM five WHERE rowid > 50",
        "DELETE FROM notes WHERE rowid = 1",
    ] {
        oracle.execute_batch(sql).unwrap();
        query(&mut session, sql).unwrap();
        for counter in ["SELECT changes()", "SELECT last_insert_rowid()"] {
            let expected = oracle.query_row(counter, [], |row| row.get(0)).unwrap();
            let actual = query(&mut session, counter);
            let is_error = counter.contains("rowid") && expected == 0;
            let expected = (!is_error).then(|| vec![expected]);
            assert_eq!(actual.ok(), expected, "{counter} after {sql}");
        }
    }
}

#[test]
fn state_of_an_earlier_request_is_an_error() {
    let database = TestDatabase::new();
    database.pipeline(&[
        "CREATE VIEW v AS SELECT changes()",
        "CREATE TABLE u (x)",
        "CREATE TRIGGER first AFTER INSERT ON u BEGIN INSERT INTO t VALUES (changes()); END",
        "INSERT INTO t VALUES (1)",
    ]);
    for request in [
        &["SELECT last_insert_rowid()"][..],
        &["INSERT INTO t VALUES (last_insert_rowid())"],
        &["UPDATE t SET x = 1", "SELECT last_insert_rowid()"],
        &["SELECT changes()"],
        &["SELECT * FROM v"],
        &["INSERT INTO u VALUES (1)"],
        &["INSERT INTO t VALUES (changes())"],
        &["UPDATE t SET x = 1", "SELECT total_changes()"],
        &["PRAGMA data_version"],
        &["PRAGMA main.data_version"],
        &["SELECT * FROM pragma_data_version"],
    ] {
        let result = database.pipeline(request).pop().unwrap();
        assert!(result["code"].is_string(), "{request:?}: {result}");
    }
    assert_eq!(database.rows(), [1]);
}

#[test]
fn state_of_the_same_request_is_available() {
    let database = TestDatabase::new();
    database.pipeline(&[
        "CREATE TABLE source (x)",
        "CREATE TRIGGER upsert AFTER INSERT ON source BEGIN
            UPDATE t SET x = 0 WHERE x = new.x;
            INSERT INTO t SELECT last_insert_rowid() WHERE changes() = 0;
        END",
    ]);
    database.pipeline(&["INSERT INTO source (rowid, x) VALUES (7, 7)"]);
    database.pipeline(&["DELETE FROM t WHERE 0", "INSERT INTO t VALUES (changes())"]);
    database.pipeline(&[
        "BEGIN",
        "INSERT INTO t (rowid, x) VALUES (42, 1)",
        "INSERT INTO t VALUES (last_insert_rowid())",
        "COMMIT",
    ]);
    assert_eq!(database.rows(), [0, 1, 7, 42]);
}
