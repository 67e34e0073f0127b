//! Tests of libSQL's `ALTER COLUMN`.

use crate::fixtures::{TestDatabase, code, query};
use crate::statements::alter_column::AlterColumn;
use crate::statements::hrana::Statements;

fn database_with(script: &str) -> TestDatabase {
    let database = TestDatabase::new();
    assert_eq!(database.session().execute_all(script), Ok(()));
    let check = "SELECT integrity_check = 'ok' FROM pragma_integrity_check";
    assert_eq!(query(&mut database.session(), check), Ok(vec![1]));
    database
}

#[test]
fn drizzle_migration_takes_effect_on_open_connections() {
    let database =
        database_with("CREATE TABLE p (id INTEGER PRIMARY KEY); INSERT INTO p VALUES (7)");
    let mut other = database.session();
    assert_eq!(code(&mut other, "INSERT INTO t VALUES (7)"), None);
    let alter =
        r#"ALTER TABLE `t` ALTER COLUMN "x" TO "x" integer NOT NULL DEFAULT 7 REFERENCES p(id);"#;
    for result in database.pipeline(&["BEGIN", alter, "COMMIT"]) {
        assert_eq!(result.get("message"), None);
    }
    for sql in ["INSERT INTO t VALUES (NULL)", "INSERT INTO t VALUES (8)"] {
        assert_eq!(code(&mut other, sql), Some("SQLITE_CONSTRAINT"));
    }
    assert_eq!(code(&mut other, "INSERT INTO t DEFAULT VALUES"), None);
    assert_eq!(database.rows(), [7, 7]);
    database.reimport();
}

#[test]
fn quotes_and_comments_are_parsed() {
    let alter = r#"; alter table main.[u(] /* ; */ alter column `É"B` to "É""b" DEFAULT (length(';'')')) -- )
        ;"#;
    let database = database_with(&format!(
        r#"CREATE TABLE "u(" (a DECIMAL(1, 2) DEFAULT ',', -- ,'
            "É""b" NOT NULL, CHECK ("u(".a = ',')); {alter}
        INSERT INTO "u(" DEFAULT VALUES; INSERT INTO t SELECT [É"b] FROM "u(""#
    ));
    assert_eq!(database.rows(), [3]);
    // Truncated statements must not cause a panic.
    for (end, _) in alter.char_indices() {
        AlterColumn::parse(&alter[..end]);
    }
}

#[test]
fn new_default_does_not_change_existing_rows() {
    let database = database_with(
        "INSERT INTO t VALUES (0); ALTER TABLE t ADD COLUMN y DEFAULT 1;
         ALTER TABLE t ALTER COLUMN y TO y DEFAULT 2; INSERT INTO t (x) VALUES (0)",
    );
    assert_eq!(
        query(&mut database.session(), "SELECT y FROM t"),
        Ok(vec![1, 2])
    );
}

#[test]
fn indexes_follow_the_new_type_and_collation() {
    for definition in ["TEXT COLLATE NOCASE", "INTEGER", "REAL"] {
        database_with(&format!(
            "INSERT INTO t VALUES ('a'), ('B'), ('c'), (x'00');
             CREATE INDEX i ON t (x); CREATE INDEX j ON t (typeof(x)) WHERE x > 5;
             CREATE TABLE u (x, y, PRIMARY KEY (y)) WITHOUT ROWID; INSERT INTO u SELECT x, x FROM t;
             ALTER TABLE t ALTER COLUMN x TO x {definition};
             ALTER TABLE u ALTER COLUMN x TO x {definition}"
        ));
    }
}

#[test]
fn triggers_are_kept_but_not_fired() {
    let database = database_with(
        "CREATE TABLE u (a); INSERT INTO u VALUES (1);
         CREATE TRIGGER g AFTER UPDATE ON u BEGIN INSERT INTO t VALUES (new.a); END;
         ALTER TABLE u ALTER COLUMN a TO a NOT NULL; UPDATE u SET a = 2",
    );
    assert_eq!(database.rows(), [2]);
}

#[test]
fn change_that_would_convert_values_is_rejected() {
    let database = database_with(
        "CREATE TABLE p (k INTEGER UNIQUE); CREATE TABLE c (k REFERENCES p (k) ON UPDATE SET NULL);
         INSERT INTO p VALUES (7); INSERT INTO c VALUES (7);
         ALTER TABLE p ALTER COLUMN k TO k INTEGER UNIQUE NOT NULL",
    );
    let mut client = database.session();
    let alter = "ALTER TABLE p ALTER COLUMN k TO k TEXT UNIQUE";
    let result = query(&mut client, alter);
    assert_eq!(query(&mut client, "SELECT count(k) FROM c"), Ok(vec![1]));
    assert!(result.unwrap_err().message.contains("would convert"));
    // SQLite stores this value as an integer, so it would become '7'.
    let real = "CREATE TABLE r (x REAL); INSERT INTO r VALUES (7.0)";
    assert_eq!(client.execute_all(real), Ok(()));
    for new in ["TEXT", "BLOB"] {
        let alter = format!("ALTER TABLE r ALTER COLUMN x TO x {new}");
        assert!(code(&mut client, &alter).is_some(), "{alter}");
    }
}

#[test]
fn rollback_restores_the_definition() {
    database_with(
        "BEGIN; ALTER TABLE t ALTER COLUMN x TO x NOT NULL; ROLLBACK;
         BEGIN; SAVEPOINT s; ALTER TABLE t ALTER COLUMN x TO x NOT NULL; ROLLBACK TO s;
         INSERT INTO t VALUES (NULL); COMMIT",
    );
}

#[test]
fn rejected_change_has_no_effect() {
    let database = database_with(
        "CREATE TABLE u (id INTEGER PRIMARY KEY, a UNIQUE); INSERT INTO t VALUES (NULL), (1);
         CREATE TABLE w (k, PRIMARY KEY (k)) WITHOUT ROWID; INSERT INTO w VALUES (1);
         CREATE VIRTUAL TABLE f USING fts5(x); ANALYZE",
    );
    let mut client = database.session();
    let before = database.file().stamp();
    assert_eq!(code(&mut client, "BEGIN"), None);
    for (table, change, reason) in [
        ("t", "x TO x NOT NULL ON CONFLICT IGNORE", "NOT NULL"),
        ("t", "x TO x CHECK (x > 1)", "CHECK"),
        ("t", "x TO x CHECK (rtreecheck(x))", "not authorized"),
        ("t", "x TO x COLLATE missing", "no such collation"),
        ("t", "x TO x, y", "syntax error"),
        ("t", "x TO x) --", "syntax error"),
        ("t", "x TO x; SELECT 1", "more than one"),
        ("t", "y TO y", "no such column"),
        ("t", "x TO y", "cannot change"),
        ("t", "x TO x UNIQUE", "cannot change"),
        ("u", "a TO a", "cannot change"),
        ("u", "a TO a UNIQUE AS (1)", "cannot change"),
        ("u", "id TO id INTEGER", "cannot change"),
        ("u", "id TO id TEXT PRIMARY KEY", "cannot change"),
        (
            "u",
            "id TO id INTEGER PRIMARY KEY AUTOINCREMENT",
            "cannot change",
        ),
        ("w", "k TO k TEXT", "cannot convert"),
        ("f", "x TO x", "no such table"),
        ("f_data", "block TO block", "may not be modified"),
        ("sqlite_stat1", "stat TO stat", "internal use"),
    ] {
        let sql = format!("ALTER TABLE {table} ALTER COLUMN {change}");
        let failure = query(&mut client, &sql).expect_err(&sql);
        assert!(failure.message.contains(reason), "{sql}: {failure}");
    }
    for sql in ["DELETE FROM sqlite_schema", "DELETE FROM f_data"] {
        assert!(code(&mut client, sql).is_some(), "{sql}");
    }
    assert_eq!(code(&mut client, "COMMIT"), None);
    assert_eq!(database.file().stamp(), before);
}
