//! Tests that statements can access nothing but their database.

use std::time::Duration;

use rusqlite::Connection;
use serde_json::{Value, json};

use crate::fixtures::{TestDatabase, code, query};
use crate::statements::hrana::Statements;

impl TestDatabase {
    /// Runs a statement with one bound string, and returns its error code.
    fn code_with(&self, sql: &str, text: &str) -> Value {
        let statement = json!({ "sql": sql, "args": [{ "type": "text", "value": text }] });
        let body = json!({ "requests": [{ "type": "execute", "stmt": statement }] });
        let (_, response) = self.send("POST", "/v2/pipeline", body.to_string());
        let response: Value = serde_json::from_slice(&response).expect("response should be JSON");
        response["results"][0]["error"]["code"].clone()
    }
}

#[test]
fn statements_cannot_access_function_pointers() {
    let database = TestDatabase::new();
    for (sql, text) in [
        ("SELECT fts3_tokenizer(?)", "simple"),
        ("SELECT FTS3_Tokenizer('mine', ?)", "AAAAAAAA"),
    ] {
        assert_eq!(database.code_with(sql, text), "SQLITE_AUTH", "{sql}");
    }
    // This table passes each new value to the function as a bound parameter.
    let table = "CREATE VIRTUAL TABLE f USING fts4(x, compress=fts3_tokenizer, uncompress=hex)";
    let mut client = database.session();
    assert_eq!(code(&mut client, table), None);
    assert!(code(&mut client, "INSERT INTO f VALUES ('simple')").is_some());
}

/// A new SQLite version may add more direct-only functions.
#[test]
fn direct_only_functions_are_denied() {
    const DIRECT_ONLY: u32 = 0x8_0000;
    let plain = Connection::open_in_memory().expect("in-memory database should open");
    let list = "SELECT name, abs(narg) FROM pragma_function_list WHERE flags & ?";
    let mut list = plain.prepare(list).expect("statement should be valid");
    let functions = list.query_map([DIRECT_ONLY], |row| <(String, u8)>::try_from(row));
    let functions: Vec<_> = functions
        .expect("query should succeed")
        .map(Result::unwrap)
        .collect();
    assert!(!functions.is_empty());
    let database = TestDatabase::new();
    for (name, count) in functions {
        let sql = format!("SELECT {name}({})", vec!["1"; count.into()].join(", "));
        let rejected = code(&mut database.session(), &sql);
        // `compat/sqld.py` compares this function's error with that of sqld.
        let by_sqlite = (name == "load_extension").then_some("SQLITE_UNKNOWN");
        assert_eq!(rejected, by_sqlite.or(Some("SQLITE_AUTH")), "{sql}");
    }
}

#[test]
fn statements_cannot_open_other_files() {
    let database = TestDatabase::new();
    let dir = tempfile::tempdir().expect("temp dir should be created");
    let file = format!("file:{}/other?mode=rwc", dir.path().display());
    for sql in ["ATTACH ? AS other", "ATTACH ? || '' AS other", "DETACH ?"] {
        assert_eq!(database.code_with(sql, &file), "SQLITE_AUTH", "{sql}");
    }
    assert_eq!(database.code_with("VACUUM INTO ?", &file), "SQLITE_AUTH");
    assert_eq!(
        dir.path()
            .read_dir()
            .expect("directory should exist")
            .count(),
        0
    );
}

#[test]
fn statements_cannot_write_pages_or_the_schema_directly() {
    let database = TestDatabase::new();
    for sql in [
        "UPDATE sqlite_dbpage SET data = zeroblob(4096) WHERE pgno = 2",
        "CREATE VIRTUAL TABLE pages USING sqlite_dbpage",
        "PRAGMA writable_schema = ON",
        "DELETE FROM sqlite_schema",
    ] {
        assert!(code(&mut database.session(), sql).is_some(), "{sql}");
    }
}

#[test]
fn recursive_rtreecheck_does_not_overflow_the_stack() {
    let database = TestDatabase::new();
    let mut client = database.session();
    let views = "CREATE TABLE r_rowid (a, b); CREATE VIEW r AS SELECT rtreecheck('r'), 1, 2;
         CREATE VIEW r_node AS SELECT 1 AS nodeno, rtreecheck('r') AS data";
    assert_eq!(client.execute_all(views), Ok(()));
    assert_eq!(code(&mut client, "SELECT * FROM r"), Some("SQLITE_AUTH"));
}

#[test]
fn long_wildcard_pattern_does_not_overflow_the_stack() {
    let database = TestDatabase::new();
    let mut client = database.session();
    for (operator, part) in [("LIKE", "%a"), ("GLOB", "*a")] {
        let sql = |count| {
            format!(
                "SELECT '{}' {operator} '{}'",
                "a".repeat(count),
                part.repeat(count)
            )
        };
        assert_eq!(query(&mut client, &sql(2_500)), Ok(vec![1]));
        assert_eq!(code(&mut client, &sql(24_000)), Some("SQLITE_UNKNOWN"));
    }
}

#[test]
fn full_text_search_works_in_views_and_triggers() {
    let database = TestDatabase::new();
    let mut client = database.session();
    for module in ["fts4", "FTS5"] {
        let created = client.execute_all(&format!(
            "CREATE VIRTUAL TABLE f USING {module}(x);
             CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO f VALUES (new.x); END;
             CREATE VIEW v AS SELECT rowid AS id FROM f WHERE f MATCH 'word';
             INSERT INTO t VALUES ('a word'); ANALYZE; REINDEX; ALTER TABLE t RENAME x TO x"
        ));
        assert_eq!(created, Ok(()), "{module}");
        database.reimport();
        assert_eq!(query(&mut client, "SELECT id FROM v"), Ok(vec![1]));
        let dropped = client.execute_all("DROP VIEW v; DROP TRIGGER g; DROP TABLE f");
        assert_eq!(dropped, Ok(()));
    }
}

#[test]
fn only_the_first_statement_is_prepared() {
    let database = TestDatabase::new();
    database.pipeline(&["CREATE TABLE c (x CHECK (x > 0))"]);
    for sql in [
        &"END;".repeat(100_000),
        "INSERT INTO c VALUES (1); PRAGMA ignore_check_constraints = ON",
    ] {
        assert_eq!(database.pipeline(&[sql])[0]["code"], "SQL_MANY_STATEMENTS");
    }
    let inserted = database.pipeline(&["INSERT INTO c VALUES (-1); -- the end"]);
    assert_eq!(inserted[0]["code"], "SQLITE_CONSTRAINT");
}

/// A write lock acquired without the write permit would block the state machine, and therefore all
/// other databases too.
#[test]
fn write_lock_requires_the_write_permit() {
    let database = TestDatabase::new();
    let mut client = database.session();
    let fill = "CREATE VIRTUAL TABLE f USING fts4(x); INSERT INTO f VALUES ('a'); \
        INSERT INTO f VALUES ('b');
         CREATE INDEX i ON t (x); INSERT INTO t VALUES (1)";
    assert_eq!(client.execute_all(fill), Ok(()));
    let other = Connection::open(&database.file().stored.path).expect("connection should open");
    other
        .busy_timeout(Duration::ZERO)
        .expect("timeout should be set");
    for sql in [
        "SELECT optimize(f) FROM f",
        "SELECT * FROM pragma_optimize(65538)",
    ] {
        drop(client.execute_all(&format!("BEGIN; {sql}")));
        let is_free = other.execute_batch("BEGIN IMMEDIATE; ROLLBACK").is_ok();
        assert!(is_free || client.writes(), "{sql}");
        assert_eq!(code(&mut client, "ROLLBACK"), None);
    }
    assert_eq!(
        client.execute_all("SELECT optimize(f) FROM f; PRAGMA optimize"),
        Ok(())
    );
}
