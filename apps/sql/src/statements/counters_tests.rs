//! Tests that `changes()` and `last_insert_rowid()` match an ordinary SQLite connection.

use rusqlite::Connection;

use crate::statements::session_tests::{Database, send_request};

#[test]
fn counters_match_sqlite_after_full_text_writes() {
    let (database, oracle) = (Database::new(), Connection::open_in_memory().unwrap());
    let mut session = database.session();
    for sql in [
        "CREATE TABLE notes (body)",
        "CREATE VIRTUAL TABLE five USING fts5(body)",
        "CREATE VIRTUAL TABLE four USING fts4(body)",
        "CREATE TRIGGER reindex AFTER UPDATE ON notes BEGIN INSERT INTO five VALUES (new.body); END",
        "INSERT INTO notes VALUES ('a'), ('b'), ('c'), ('d')",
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
        send_request(&mut session, sql).unwrap();
        for counter in ["SELECT changes()", "SELECT last_insert_rowid()"] {
            let expected = oracle.query_row(counter, [], |row| row.get(0)).unwrap();
            let actual = send_request(&mut session, counter);
            assert_eq!(actual, Ok(vec![expected]), "{counter} after {sql}");
        }
    }
}
