use std::fs::{self, File};
use std::io::{ErrorKind, Seek, SeekFrom, Write};
use std::time::{Duration, UNIX_EPOCH};

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use littleraft::Context;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};
use littleraft_test_support::seeds;
use littleraft_testing::{App, Test};
use rusqlite::{OpenFlags, ffi};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::json::Request;
use crate::sql::{self, Output, Response, Statement, Value};
use crate::store::Database;

const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

pub fn statements(sql: &[&str]) -> Vec<Statement> {
    let statement = |sql: &&str| Statement { sql: sql.to_string(), params: Vec::new() };
    sql.iter().map(statement).collect()
}

pub fn rows(database: &Database, sql: &str) -> Vec<Vec<Value>> {
    let response = database.view().unwrap().query(&statements(&[sql]));
    response.unwrap().unwrap().remove(0).rows
}

/// Returns the rows as a client receives them.
fn to_json(output: &Output) -> String {
    let json = serde_json::to_string(output).unwrap();
    json.strip_circumfix(r#"{"rows":"#, r#","changes":0}"#).unwrap().into()
}

/// Returns all that SQL can observe of a database with the table `t`, including its page layout.
pub fn dump(database: &Database) -> Vec<Vec<Value>> {
    let mut dump = rows(database, "SELECT * FROM sqlite_schema");
    if !dump.is_empty() {
        dump.extend(rows(database, "SELECT rowid, * FROM t"));
        dump.extend(rows(database, "SELECT * FROM dbstat"));
    }
    dump
}

impl PartialEq for Database {
    fn eq(&self, other: &Self) -> bool {
        dump(self) == dump(other)
    }
}

impl std::fmt::Debug for Database {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        dump(self).fmt(formatter)
    }
}

/// A database with one row in the table `t`.
struct Fixture {
    database: Database,
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let database = Database::open(dir.path()).unwrap();
        let mut fixture = Self { database, dir };
        let setup = ["CREATE TABLE t (x UNIQUE)", "INSERT INTO t VALUES (1)"];
        fixture.execute(&setup).unwrap();
        fixture
    }

    fn execute(&mut self, sql: &[&str]) -> Response {
        let response = self.apply(sql);
        self.commit();
        response
    }

    fn apply(&mut self, sql: &[&str]) -> Response {
        let context = Context::new(1, UNIX_EPOCH);
        self.database.apply(statements(sql), &context).unwrap()
    }

    fn commit(&mut self) {
        self.database.commit(LogId::new(1, 1), &LibraryState::default()).unwrap();
    }

    /// Passes a parameter through the request, the log, SQLite and the response.
    fn echo(&self, parameter: &str) -> Result<String, String> {
        let json = format!(r#"[{{"sql": "SELECT ?", "params": [{parameter}]}}]"#);
        let Request(request) = serde_json::from_str(&json).map_err(|error| error.to_string())?;
        let encoding = Database::COMMAND_ENCODING;
        let decoded = encoding.decode(&encoding.encode(&request).unwrap()).unwrap();
        let outputs = self.database.view().unwrap().query(&decoded).unwrap()?;
        Ok(to_json(&outputs[0]).strip_circumfix("[[", "]]").unwrap().into())
    }

    /// Checks that the statements fail with this message, and roll back an earlier write.
    #[track_caller]
    fn assert_rejected(&mut self, sql: &[&str], expected: &str) {
        let before = dump(&self.database);
        let error = self.execute(&[&["INSERT INTO t VALUES (2)"], sql].concat());
        let error = error.expect_err(sql[0]);
        assert!(error.contains(expected), "{sql:?}: {error}");
        assert_eq!(dump(&self.database), before, "{sql:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn transactions_survive_random_faults() {
    let app = App::with(|builder, _| builder.start_durable(Database::open));
    let test = Test::new(app).seeds(seeds(2));
    test.run(async |cluster| {
        let setup = ["CREATE TABLE t (id UNIQUE, amount)", "INSERT INTO t VALUES ('sum', 0)"];
        let created = cluster.replica(1).propose(statements(&setup)).await;
        created.unwrap().unwrap();
        cluster.inject_faults();
        for id in 1..=60 {
            // The unique id makes a retry harmless, because it rolls back the update.
            let update = "UPDATE t SET amount = amount + 1 WHERE id = 'sum'";
            let request = statements(&[update, &format!("INSERT INTO t VALUES ({id}, 1)")]);
            let mut may_be_applied = false;
            while let Err((status, message)) =
                crate::execute(State(cluster.any().await), Json(Request(request.clone()))).await
            {
                if status == StatusCode::BAD_REQUEST {
                    assert!(may_be_applied && message.contains("UNIQUE"), "{message}");
                    break;
                }
                may_be_applied |= status == StatusCode::GATEWAY_TIMEOUT;
                sleep(Duration::from_millis(100)).await;
            }
            sleep(Duration::from_millis(cluster.random(800))).await;
        }
        cluster.assert_agreement(dump).await;
        let totals = "SELECT count(*) - 1, max(amount) FROM t";
        let totals = cluster.assert_agreement(|database| rows(database, totals));
        assert_eq!(totals.await, [[Value::Integer(60), Value::Integer(60)]]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_serves_no_queries() {
    let app = App::with(|builder, _| builder.start_durable(Database::open));
    let test = Test::new(app);
    test.run(async |cluster| {
        let leader = cluster.leader().await;
        let query = || {
            crate::query(State(cluster.replica(leader)), Json(Request(statements(&["SELECT 1"]))))
        };
        assert!(query().await.is_ok());
        cluster.isolate(leader);
        assert_eq!(query().await.unwrap_err().0, StatusCode::SERVICE_UNAVAILABLE);
    })
    .await;
}

#[test]
fn database_passes_the_conformance_check() {
    let commands = [
        "CREATE TABLE t (x UNIQUE)",
        "INSERT INTO t VALUES (1), (zero)",
        "INSERT INTO t VALUES (1), (2), (NULL) RETURNING rowid",
        "DELETE FROM t WHERE x = 1",
        "INSERT INTO t VALUES (NULL)",
    ];
    let dir = TempDir::new().unwrap();
    let commands = commands.map(|sql| statements(&[sql]));
    littleraft_testing::durable_state_machine(dir.path(), Database::open, commands).unwrap();
}

#[test]
fn parameters_round_trip() {
    let fixture = Fixture::new();
    let integers = ["-1", "9223372036854775807", "-9223372036854775808"];
    let others = ["null", "0.5", "1.0", "-0.0", r#""é\u0000é""#, r#""""#, "[0,255]", "[]"];
    for json in integers.into_iter().chain(others) {
        assert_eq!(fixture.echo(json).unwrap(), json);
    }
}

#[test]
fn floats_keep_all_their_digits() {
    let fixture = Fixture::new();
    let mut random = fastrand::Rng::with_seed(1);
    let numbers = (0..100).map(|_| random.f64() * 1000.0);
    for number in numbers.chain([f64::MAX, f64::MIN_POSITIVE, 5e-324]) {
        assert_eq!(fixture.echo(&format!("{number:e}")).unwrap().parse(), Ok(number));
    }
}

#[test]
fn numbers_out_of_range_are_rejected() {
    let fixture = Fixture::new();
    for json in ["9223372036854775808", "-9223372036854775809", "18446744073709551617", "1e400"] {
        assert!(fixture.echo(json).unwrap_err().contains("out of range"), "{json}");
    }
}

#[test]
fn infinity_round_trips() {
    let mut fixture = Fixture::new();
    let outputs = fixture.execute(&["SELECT 1e308 * 10, -1e308 * 10"]).unwrap();
    assert_eq!(to_json(&outputs[0]), "[[9e999,-9e999]]");
    for json in ["9e999", "-9e999"] {
        assert_eq!(fixture.echo(json).unwrap(), json);
    }
}

#[test]
fn invalid_text_is_not_altered() {
    Fixture::new().assert_rejected(&["SELECT CAST(x'ff' AS TEXT)"], "not valid UTF-8");
}

#[test]
fn nul_does_not_truncate_a_statement() {
    Fixture::new().assert_rejected(&["DELETE FROM t\0 WHERE x = 7"], "NUL");
}

#[test]
fn unreadable_definitions_are_not_corruption() {
    let mut fixture = Fixture::new();
    for sql in [
        "CREATE TABLE IF NOT EXISTS if (name, mtu)",
        "CREATE INDEX IF NOT EXISTS if ON t (x)",
        "CREATE TRIGGER IF NOT EXISTS if AFTER INSERT ON t BEGIN SELECT 1; END",
    ] {
        fixture.assert_rejected(&[sql], "quote");
    }
    fixture.execute(&[r#"CREATE TABLE IF NOT EXISTS "if" (name, mtu)"#]).unwrap();
}

/// `dbstat` reports a long argument as a lack of memory.
#[test]
fn virtual_tables_cannot_stop_a_write() {
    let name = "WITH RECURSIVE n(s) AS (SELECT char(39) UNION ALL SELECT s || s FROM n LIMIT 16)";
    let select = format!("{name} SELECT * FROM dbstat WHERE name = (SELECT max(s) FROM n)");
    let mut fixture = Fixture::new();
    fixture.assert_rejected(&[&select], "no such table");
    fixture.assert_rejected(&["SELECT * FROM pragma_database_list"], "no such table");
}

/// It would exist only in the connection, until the replica restarts.
#[test]
fn temporary_trigger_is_rejected() {
    let trigger = "CREATE TRIGGER temp.r AFTER INSERT ON t BEGIN DELETE FROM t; END";
    Fixture::new().assert_rejected(&[trigger], "is not allowed");
}

/// One replica applies random batches on a long-lived connection, and the other one restarts after
/// each command.
#[test]
fn batches_and_restarts_affect_no_result() {
    let large =
        format!("INSERT INTO t VALUES ('{}' || (SELECT count(*) FROM t))", "x".repeat(5_000));
    let choices = [
        "INSERT INTO t SELECT count(*) + 1 FROM t",
        "INSERT INTO t VALUES (NULL) RETURNING rowid",
        "INSERT OR FAIL INTO t VALUES (NULL), (1)",
        "INSERT OR ROLLBACK INTO t VALUES (NULL), (1)",
        "REPLACE INTO t VALUES (9)",
        "DELETE FROM t WHERE rowid % 3 = 0",
        &large,
        "CREATE TRIGGER r AFTER INSERT ON t BEGIN DELETE FROM t WHERE x = 2; END",
        "DROP TRIGGER r",
        "CREATE TABLE u (x REFERENCES t (x) DEFERRABLE INITIALLY DEFERRED)",
        "INSERT INTO u VALUES (-1)",
        "DELETE FROM u",
        "DROP TABLE u",
        "PRAGMA foreign_keys = OFF",
    ];
    for seed in seeds(1) {
        let mut random = fastrand::Rng::with_seed(seed);
        let [mut batching, mut restarting] = [Fixture::new(), Fixture::new()];
        for _ in 0..20 {
            for _ in 0..random.u8(1..10) {
                let sql: Vec<_> =
                    (0..random.u8(1..=2)).map(|_| random.choice(choices).unwrap()).collect();
                assert_eq!(batching.apply(&sql), restarting.execute(&sql), "seed {seed}: {sql:?}");
                restarting.database = Database::open(restarting.dir.path()).unwrap();
            }
            batching.commit();
            assert_eq!(batching.database, restarting.database, "seed {seed}");
        }
    }
}

#[test]
fn later_command_cannot_satisfy_a_deferred_key() {
    let mut fixture = Fixture::new();
    fixture.apply(&["CREATE TABLE u (x REFERENCES t (x) deferrable initially deferred)"]).unwrap();
    assert!(fixture.apply(&["INSERT INTO u VALUES (2)"]).unwrap_err().contains("FOREIGN KEY"));
    fixture.execute(&["INSERT INTO t VALUES (2)"]).unwrap();
    assert_eq!(rows(&fixture.database, "SELECT count(*) FROM u"), [[Value::Integer(0)]]);
}

#[test]
fn reused_connections_follow_the_schema() {
    let mut fixture = Fixture::new();
    let mut snapshot = Vec::new();
    fixture.database.snapshot().unwrap().write_to(&mut snapshot).unwrap();
    assert_eq!(rows(&fixture.database, "SELECT * FROM t"), [[Value::Integer(1)]]);

    fixture.execute(&["DROP TABLE t", "CREATE TABLE t (x, y)"]).unwrap();
    fixture.execute(&["INSERT INTO t VALUES (2, 3)"]).unwrap();
    assert_eq!(rows(&fixture.database, "SELECT * FROM t"), [[2, 3].map(Value::Integer)]);

    fixture.database.restore(&mut &snapshot[..]).unwrap();
    assert_eq!(rows(&fixture.database, "SELECT * FROM t"), [[Value::Integer(1)]]);
    fixture.execute(&["INSERT INTO t VALUES (2)"]).unwrap();
}

#[test]
fn step_limit_shrinks_as_rows_grow() {
    let mut fixture = Fixture::new();
    let rows = |count, bytes| {
        format!("{ENDLESS} INSERT INTO u SELECT '{}' FROM n LIMIT {count}", "x".repeat(bytes))
    };
    fixture.execute(&["CREATE TABLE u (x)", &rows(20_000, 1)]).unwrap();
    fixture.execute(&[&rows(100, 9_000)]).unwrap();
    fixture.assert_rejected(&[&rows(20_000, 9_000)], "the request is too long");
}

#[test]
fn steps_of_short_statements_count() {
    let mut fixture = Fixture::new();
    let large = format!("SELECT length(replace('{0}', 'x', '{0}'))", "x".repeat(250));
    let mut sql = vec!["UPDATE t SET x = x"; 2_000];
    sql.insert(0, &large);
    fixture.assert_rejected(&sql, "the request is too long");
}

#[test]
fn large_table_can_get_an_index() {
    let mut fixture = Fixture::new();
    let fill = format!("{ENDLESS} INSERT INTO u SELECT i FROM n LIMIT 30000");
    let double = "INSERT INTO u SELECT x FROM u";
    for sql in ["CREATE TABLE u (x)", &fill, double, double] {
        fixture.execute(&[sql]).unwrap();
    }
    fixture.execute(&["CREATE INDEX i ON u (x)"]).unwrap();
    fixture.assert_rejected(&["REINDEX"], "the request is too long");
    assert_eq!(rows(&fixture.database, "SELECT count(*) FROM u"), [[Value::Integer(120_000)]]);
}

/// Without this setting, a sync on macOS leaves the data in the disk's cache.
#[test]
fn connections_use_fullfsync() {
    let fixture = Fixture::new();
    let connection = sql::connect(&fixture.dir.path().join("data.db"), OpenFlags::default());
    let is_on = connection.unwrap().pragma_query_value(None, "fullfsync", |row| row.get(0));
    assert_eq!(is_on, Ok(true));
}

/// The library retries `apply`, `commit` and `restore` after this kind of error.
#[test]
fn lack_of_files_or_memory_is_retried() {
    for code in [ffi::SQLITE_CANTOPEN, ffi::SQLITE_NOMEM] {
        let error = sql::io_error(rusqlite::Error::SqliteFailure(ffi::Error::new(code), None));
        assert_eq!(error.kind(), ErrorKind::QuotaExceeded);
    }
}

#[test]
fn ordinary_schema_changes_work() {
    let sql = [
        "CREATE TABLE u (id INTEGER PRIMARY KEY, x REFERENCES t (x), y DEFAULT (abs(-1)))",
        "CREATE INDEX i ON u (lower(y))",
        "CREATE TRIGGER copy AFTER INSERT ON t BEGIN INSERT INTO u (x) VALUES (new.x); END",
        "INSERT INTO t VALUES (2)",
        "SELECT * FROM u",
        "DROP TRIGGER copy",
        "DROP INDEX i",
        "DROP TABLE u",
    ];
    let outputs = Fixture::new().execute(&sql).unwrap();
    assert_eq!(outputs[3].changes, 2);
    assert_eq!(outputs[4].rows, [[1, 2, 1].map(Value::Integer)]);
}

#[test]
fn sql_errors_roll_back_the_request() {
    let mut fixture = Fixture::new();
    for (sql, expected) in [
        ("SELEKT 1", "statement 2: near \"SELEKT\": syntax error"),
        ("INSERT INTO t VALUES (1)", "UNIQUE"),
        ("INSERT OR ROLLBACK INTO t VALUES (1)", "UNIQUE"),
        ("INSERT OR FAIL INTO t VALUES (3), (1)", "UNIQUE"),
        ("INSERT INTO t (rowid) VALUES ('a')", "mismatch"),
        ("SELECT ?", "parameters"),
        ("SELECT 1; SELECT 2", "Multiple statements"),
        ("", "mpty"),
    ] {
        fixture.assert_rejected(&[sql], expected);
    }
    let deferred = "CREATE TABLE u (x REFERENCES t (x) DEFERRABLE INITIALLY DEFERRED)";
    fixture.assert_rejected(&[deferred, "INSERT INTO u VALUES (9)"], "FOREIGN KEY");
}

#[test]
fn unlisted_functions_are_rejected_everywhere() {
    let mut fixture = Fixture::new();
    let insert = "INSERT INTO t (x) VALUES (3)";
    for call in ["random()", "date('now')", "CURRENT_TIME", "last_insert_rowid()", "changes()"] {
        let default = format!("CREATE TABLE u (x DEFAULT ({call}))");
        let trigger = format!("CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT {call}; END");
        let check = format!("CREATE TABLE u (x CHECK ({call}))");
        for sql in [
            &[&*format!("SELECT {call}")][..],
            &[&default, "INSERT INTO u DEFAULT VALUES"],
            &[&trigger, insert],
            &[&check, "INSERT INTO u VALUES (1)"],
        ] {
            fixture.assert_rejected(sql, "() is not allowed");
        }
    }
}

#[test]
fn other_sources_of_divergence_are_rejected() {
    let mut fixture = Fixture::new();
    for sql in [
        "INSERT INTO t (rowid) VALUES (9223372036854775807), (NULL)",
        "UPDATE t SET rowid = 9223372036854775807 WHERE x = 1",
        "CREATE TABLE u AS SELECT 1 a, 1 a, 1 a, 1 a, 1 a, 1 a",
        "CREATE TABLE u (id INTEGER PRIMARY KEY AUTOINCREMENT)",
        "CREATE TEMP TABLE u (x)",
        "ALTER TABLE t ADD CHECK (random() > 0)",
        "SELECT json_array(1)",
        "CREATE VIRTUAL TABLE u USING fts5 (x)",
        "PRAGMA user_version = 0",
        "EXPLAIN SELECT 1",
        "ANALYZE",
        "COMMIT",
        "SAVEPOINT s",
    ] {
        fixture.assert_rejected(&[sql], "is not allowed");
    }
}

#[test]
fn statements_reach_no_other_files() {
    let mut fixture = Fixture::new();
    let path = fixture.dir.path().join("other.db");
    let name = format!("'{}'", path.display());
    fixture.assert_rejected(&[&format!("ATTACH {name} AS other")], "not allowed");
    fixture.assert_rejected(&[&format!("ATTACH {name} || '' AS other")], "not allowed");
    fixture.assert_rejected(&[&format!("VACUUM INTO {name}")], "cannot VACUUM");
    fixture.assert_rejected(&[&format!("SELECT load_extension({name})")], "not allowed");
    assert!(!path.exists());
}

#[test]
fn limits_end_large_requests() {
    let mut fixture = Fixture::new();
    let insert = format!("{ENDLESS} INSERT INTO t SELECT -i FROM n");
    fixture.assert_rejected(&[&insert], "the request is too long");
    let select = format!("{ENDLESS} SELECT '{}' FROM n", "x".repeat(1000));
    fixture.assert_rejected(&[&select], "the response is too large");
    let double = "WITH RECURSIVE n(s) AS (SELECT 'x' UNION ALL SELECT s || s FROM n)";
    fixture.assert_rejected(&[&format!("{double} SELECT count(*) FROM n")], "too big");
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    let mut fixture = Fixture::new();
    let unions = " UNION ALL SELECT 1".repeat(450);
    let tables = (1..40).map(|n| format!(", c{n} AS (SELECT * FROM c{}{unions})", n - 1));
    let tables: String = tables.collect();
    let select = format!("WITH c0 AS (SELECT 1) {tables} SELECT count(*) FROM c39");
    fixture.assert_rejected(&[&select], "too long");

    let sum = "+1".repeat(60);
    let columns = (1..60).map(|n| format!(", c{n} AS (c{}{sum})", n - 1));
    let create = format!("CREATE TABLE g (c0{})", columns.collect::<String>());
    fixture.assert_rejected(&[&create], "too large");

    let tables = (1..350).map(|n| format!(",c{n} AS(SELECT*FROM c{})", n - 1));
    let select = format!("WITH c0 AS (SELECT 1){} SELECT * FROM c349", tables.collect::<String>());
    fixture.assert_rejected(&[&select], "too deep");
}

#[test]
fn queries_cannot_write() {
    let fixture = Fixture::new();
    for sql in ["DELETE FROM t RETURNING x", "DROP TABLE t", "COMMIT"] {
        let response = fixture.database.view().unwrap().query(&statements(&[sql]));
        assert!(response.unwrap().is_err(), "{sql}");
    }
    assert_eq!(rows(&fixture.database, "SELECT x FROM t"), [[Value::Integer(1)]]);
}

#[test]
fn applied_index_survives_a_restart_but_not_a_restore() {
    let Fixture { mut database, dir } = Fixture::new();
    let index = 0x8000_0001_8000_0002;
    let context = Context::new(index, UNIX_EPOCH);
    database.apply(statements(&["DELETE FROM t"]), &context).unwrap().unwrap();
    database.commit(LogId::new(index, 1), &LibraryState::default()).unwrap();
    database.sync().unwrap();
    let mut snapshot = Vec::new();
    database.snapshot().unwrap().write_to(&mut snapshot).unwrap();
    drop(database);

    let mut database = Database::open(dir.path()).unwrap();
    assert_eq!(database.applied_index(), Some(index));
    database.restore(&mut &snapshot[..]).unwrap();
    drop(database);
    assert_eq!(Database::open(dir.path()).unwrap().applied_index(), Some(0));
}

#[test]
fn corruption_is_not_a_response() {
    let Fixture { mut database, dir } = Fixture::new();
    database.commit(LogId::new(1, 1), &LibraryState::default()).unwrap();
    database.sync().unwrap();
    drop(database);
    let path = dir.path().join("data.db");
    let mut file = File::options().write(true).open(&path).unwrap();
    file.seek(SeekFrom::Start(4096)).unwrap();
    file.write_all(&[0xff; 4096]).unwrap();
    drop(file);

    let mut database = Database::open(dir.path()).unwrap();
    let insert = statements(&["INSERT INTO t VALUES (2)"]);
    let error = database.apply(insert, &Context::new(2, UNIX_EPOCH));
    assert_eq!(error.unwrap_err().kind(), ErrorKind::InvalidData);

    drop(database);
    fs::write(path, "").unwrap();
    assert_eq!(Database::open(dir.path()).unwrap_err().kind(), ErrorKind::InvalidData);
}

#[test]
fn digest_reveals_a_changed_row_and_survives_a_restart() {
    let mut fixtures = [Fixture::new(), Fixture::new()];
    let fill = format!("{ENDLESS} INSERT INTO t SELECT i + 1 FROM n LIMIT 999");
    let quoted = r#"CREATE TABLE "a""b" (x PRIMARY KEY) WITHOUT ROWID"#;
    fixtures.iter_mut().for_each(|fixture| drop(fixture.execute(&[&fill, quoted]).unwrap()));
    let [intact, edited] = &mut fixtures;
    assert_eq!(Database::open(intact.dir.path()).unwrap().digest(), edited.database.digest());

    edited.execute(&["UPDATE t SET x = -x WHERE rowid = 400"]).unwrap();
    let differs_after = |number: u32| {
        let [first, second] = fixtures.each_mut().map(|fixture| {
            fixture.execute(&[&format!("INSERT INTO t VALUES ({number})")]).unwrap();
            fixture.database.digest().unwrap()
        });
        first != second
    };
    assert!((2_000..2_050).any(differs_after));
}
