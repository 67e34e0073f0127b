//! Tests that a name in double quotes is never read as a string.

use crate::fixtures::{TestDatabase, code};
use crate::statements::hrana::Statements;

#[test]
fn unknown_quoted_column_is_rejected() {
    let database = TestDatabase::new();
    database.pipeline(&["INSERT INTO t VALUES (1)"]);
    for sql in [
        r#"SELECT "typo" FROM t"#,
        r#"DELETE FROM t WHERE "typo" IS NOT NULL"#,
        r#"CREATE UNIQUE INDEX i ON t ("typo")"#,
        r#"CREATE TABLE c (x CHECK ("typo" > 0))"#,
        r#"ALTER TABLE t ALTER COLUMN x TO x CHECK ("typo" > 0)"#,
    ] {
        let result = database.pipeline(&[sql]).remove(0);
        let message = result["message"].as_str().unwrap_or_default();
        assert!(message.contains("no such column"), "{sql}: {result}");
    }
    assert_eq!(database.rows(), [1]);
}

#[test]
fn existing_schema_with_double_quoted_strings_is_usable() {
    let database = TestDatabase::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    let schema = r#"CREATE TABLE t (x CHECK (x <> "bad"), y DEFAULT "none");
        CREATE INDEX i ON t (x) WHERE y = "none";
        CREATE VIEW v AS SELECT "text""#;
    let old = rusqlite::Connection::open(file.path()).unwrap();
    old.execute_batch(schema).unwrap();
    let content = std::fs::read(file.path()).unwrap();
    assert_eq!(database.send("PUT", "/file", content).0, 204);
    let mut session = database.session();
    let rejected = code(&mut session, "INSERT INTO t (x) VALUES ('bad')");
    assert_eq!(rejected, Some("SQLITE_CONSTRAINT"));
    let script = "INSERT INTO t (x) VALUES (1); ALTER TABLE t ADD COLUMN z; DROP VIEW v; VACUUM";
    assert_eq!(session.execute_all(script), Ok(()));
    assert_eq!(database.rows(), [1]);
}
