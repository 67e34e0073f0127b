//! Tests of sessions and failed transactions on a single-replica cluster.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use apps_common::ReplicaOptions;
use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use clap::{Args, FromArgMatches};
use littleraft_test_support::free_address;
use rusqlite::Connection;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tower::ServiceExt;

use crate::failure::Failure;
use crate::files::database;
use crate::files::open::OpenFile;
use crate::http::{Api, ApiOptions};
use crate::service::Service;
use crate::state::catalog::DEFAULT;
use crate::state::command::{Action, Command};
use crate::state::tests::small;
use crate::statements::change::{begin, take};
use crate::statements::client::Client;
use crate::statements::hrana::Statements;
use crate::statements::session::{Freshness, Session};
use crate::statements::streams::Streams;
use crate::statements::temp_files::TempBudget;

/// A single-replica cluster with the table `t (x)`.
pub struct Database {
    pub service: Arc<Service>,
    pub pages: Router,
    pub runtime: Runtime,
    _dir: TempDir,
}

/// Returns the options for a single-replica cluster.
pub fn options_in(dir: &Path) -> ReplicaOptions {
    let members = format!("--members=1={}", free_address());
    let data_dir = format!("--data-dir={}", dir.display());
    parse(&["--listen=127.0.0.1:0", &members, &data_dir])
}

pub fn parse<T: Args + FromArgMatches>(flags: &[&str]) -> T {
    let command = T::augment_args(clap::Command::new("sql").no_binary_name(true));
    T::from_arg_matches(&command.get_matches_from(flags)).expect("flags should be valid")
}

impl Database {
    pub fn new() -> Self {
        Self::with(ApiOptions::default())
    }

    pub fn with(api: ApiOptions) -> Self {
        let policy = Action::InitializePolicy(!api.tokens.is_empty());
        let dir = tempfile::tempdir().expect("temp dir should be created");
        let runtime = Runtime::new().expect("runtime should start");
        let options = options_in(dir.path());
        let started = runtime.block_on(async { Service::start(&options) });
        let service = started.expect("replica should start");
        let database = Self {
            pages: runtime.block_on(async { Api::new(Arc::clone(&service), api).pages() }),
            service,
            runtime,
            _dir: dir,
        };
        // Wait until the replica has elected itself.
        while database.service.catch_up().is_err() {}
        let proposed = database.service.replica.propose(policy.into());
        proposed.wait().expect("policy should be set");
        send_request(&mut database.session(), "CREATE TABLE t (x)")
            .expect("table should be created");
        database
    }

    pub fn session(&self) -> Session {
        self.session_with(Freshness::Unknown)
    }

    pub fn session_with(&self, freshness: Freshness) -> Session {
        Session::new(Arc::clone(&self.service), self.default(), freshness)
            .expect("session should open")
    }

    pub fn default(&self) -> Arc<database::Database> {
        self.service
            .find(DEFAULT)
            .expect("default database should exist")
            .0
    }

    pub fn file(&self) -> Arc<OpenFile> {
        self.default()
            .open_verified()
            .expect("database should be intact")
    }

    /// Returns the size of the main file, without the WAL.
    pub fn file_bytes(&self) -> u64 {
        self.file().stored.path.metadata().unwrap().len()
    }

    /// Exports the database and imports it again.
    pub fn reimport(&self) {
        let (_, backup) = self.send("GET", "/file", ());
        assert_eq!(self.send("PUT", "/file", backup), (204, Bytes::new()));
    }

    pub fn client(&self) -> Client {
        let path = &self.file().stored.path;
        let budget = TempBudget::new(path, &Arc::default());
        Client::open(path, 0, budget).expect("connection should open")
    }

    /// Returns the command that would replicate a statement's changes.
    pub fn command(&self, sql: &str) -> Command {
        let client = self.client();
        let file = self.file();
        let client = client.connection.lock();
        let before = begin(&client, 100).expect("write transaction should begin");
        client.execute_batch(sql).expect(sql);
        let (base, pages) = take(&client, &file.frames, before).expect("pages should be captured");
        let change = file
            .compare(base, pages)
            .expect("database should be intact");
        small(change.expect("statement should change a page")).into()
    }

    pub fn rows(&self) -> Vec<i64> {
        send_request(&mut self.session(), "SELECT x FROM t ORDER BY x")
            .expect("query should succeed")
    }

    /// Sends a request and returns the response status and body.
    pub fn send(&self, method: &str, path: &str, body: impl Into<Body>) -> (u16, Bytes) {
        let request = Request::builder().method(method).uri(path);
        self.answer(request.body(body.into()).expect("request should be valid"))
    }

    pub fn answer(&self, request: Request) -> (u16, Bytes) {
        self.runtime.block_on(async {
            let answer = self
                .pages
                .clone()
                .oneshot(request)
                .await
                .expect("router should be infallible");
            let status = answer.status().as_u16();
            let body = to_bytes(answer.into_body(), usize::MAX).await;
            (status, body.expect("body should be readable"))
        })
    }

    /// Sends statements in one pipeline, and returns the result or error of each.
    pub fn call(&self, statements: &[&str]) -> Vec<Value> {
        self.call_at("", statements)
    }

    pub fn call_at(&self, path: &str, statements: &[&str]) -> Vec<Value> {
        let path = format!("{path}/v2/pipeline");
        let (_, answer) = self.send("POST", &path, pipeline(statements));
        let answer: Value = serde_json::from_slice(&answer).expect("response should be JSON");
        let results = answer["results"]
            .as_array()
            .expect("response should have results");
        let inner = |result: &Value| {
            result
                .get("error")
                .unwrap_or(&result["response"]["result"])
                .clone()
        };
        results.iter().map(inner).collect()
    }
}

/// Returns a pipeline body with these statements.
pub fn pipeline(statements: &[&str]) -> String {
    let execute = |sql| json!({ "type": "execute", "stmt": { "sql": sql } });
    json!({ "requests": Vec::from_iter(statements.iter().map(execute)) }).to_string()
}

/// Runs a statement and returns its first column.
pub fn send_request(session: &mut Session, sql: &str) -> Result<Vec<i64>, Failure> {
    session.execute(sql, &mut |prepared| {
        let mut rows = Vec::new();
        let mut found = prepared.statement.raw_query();
        while let Some(row) = found.next()? {
            rows.push(row.get(0)?);
        }
        Ok(rows)
    })
}

pub fn code(session: &mut Session, sql: &str) -> Option<&'static str> {
    send_request(session, sql).err().map(|failure| failure.code)
}

#[test]
fn rolled_back_transaction_does_not_continue() {
    let database = Database::new();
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
    let database = Database::new();
    let mut client = database.session();
    assert_eq!(code(&mut client, "BEGIN"), None);
    assert_eq!(
        send_request(&mut client, "SELECT count(*) FROM t"),
        Ok(vec![0])
    );
    let inserted = code(&mut database.session(), "INSERT INTO t VALUES (1)");
    assert_eq!(inserted, None);
    assert_eq!(
        send_request(&mut client, "SELECT count(*) FROM t"),
        Ok(vec![0])
    );
    let late = code(&mut client, "INSERT INTO t SELECT 10 + count(*) FROM t");
    assert_eq!(late, Some("SQLITE_BUSY"));
    assert_eq!(code(&mut client, "ROLLBACK"), None);
    assert_eq!(database.rows(), [1]);
}

#[test]
fn deferred_foreign_keys_are_checked_at_commit() {
    let database = Database::new();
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
    assert_eq!(send_request(&mut client, "SELECT t FROM r"), Ok(vec![1]));
}

#[test]
fn autocommit_statement_is_atomic() {
    let database = Database::new();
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
    let database = Database::new();
    let mut client = database.session_with(Freshness::Stale);
    assert_eq!(
        send_request(&mut client, "SELECT count(*) FROM t"),
        Ok(vec![0])
    );
    let written = code(&mut client, "INSERT INTO t VALUES (1)");
    assert_eq!(written, Some("SQLITE_READONLY"));
    assert!(database.rows().is_empty());
}

#[test]
fn each_migration_statement_sees_the_previous_schema() {
    let database = Database::new();
    let mut client = database.session();
    for migration in [
        "ALTER TABLE t ADD COLUMN y; INSERT INTO t VALUES (1, 2)",
        "ALTER TABLE t RENAME COLUMN y TO z; ALTER TABLE t RENAME COLUMN z TO w",
        "CREATE TABLE n (x); INSERT INTO n SELECT w FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t",
        "ALTER TABLE t ADD COLUMN y; BEGIN; UPDATE t SET (x, y) = (SELECT * FROM t); COMMIT",
    ] {
        assert_eq!(client.execute_all(migration), Ok(()), "{migration}");
    }
    assert_eq!(database.rows(), [2]);
}

#[test]
fn results_use_the_latest_schema() {
    let results = Database::new().call(&[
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
    let database = Database::new();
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
    let database = Database::new();
    let service = &database.service;
    // A leader performs one read barrier before it serves its first request.
    database.call(&["SELECT 1"]);
    let command = database.command("CREATE TABLE n (x)");
    // This lock keeps the replica from applying.
    let lock = Connection::open(&database.file().stored.path).expect("connection should open");
    lock.execute_batch("BEGIN IMMEDIATE")
        .expect("write lock should be acquired");
    let _proposed = service.replica.propose(command);
    while service.replica.status().committed <= service.replica.status().applied {
        thread::yield_now();
    }
    let mut reader = database.session();
    let mut describer = database.session();
    let (answers, answered) = mpsc::channel();
    thread::scope(|scope| {
        let sql = "SELECT x FROM n";
        scope.spawn(|| answers.send(send_request(&mut reader, sql).map(drop)));
        scope.spawn(|| answers.send(describer.describe(sql, |_| ())));
        scope.spawn(|| {
            let code = database.call(&[sql])[0]["code"].clone();
            answers.send(
                code.is_null()
                    .then_some(())
                    .ok_or_else(Failure::write_permit_lost),
            )
        });
        // Any response before the lock is released would be stale.
        let early = answered.recv_timeout(Duration::from_millis(300));
        drop(lock);
        assert!(early.is_err(), "{early:?}");
    });
    assert_eq!(
        Vec::from_iter(answered.try_iter()),
        [Ok(()), Ok(()), Ok(())]
    );
}

#[test]
fn failed_statement_keeps_the_same_rows_as_sqlite() {
    let database = Database::new();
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
        let theirs = plain.execute_batch(sql).map_err(Failure::from);
        assert_eq!(send_request(&mut client, sql).map(drop), theirs, "{sql}");
        assert_eq!(client.is_autocommit(), plain.is_autocommit(), "{sql}");
    }
    let all = "SELECT x FROM u UNION ALL SELECT x FROM s ORDER BY x";
    assert_eq!(
        send_request(&mut database.session(), all),
        Ok(vec![1, 2, 8])
    );
}

#[test]
fn rolled_back_transaction_reports_busy_instead_of_a_missing_table() {
    let database = Database::new();
    let mut client = database.session();
    assert_eq!(client.execute_all("BEGIN; CREATE TABLE n (x)"), Ok(()));
    client.abort_transaction();
    let inserted = code(&mut client, "INSERT INTO n VALUES (1)");
    assert_eq!(inserted, Some("SQLITE_BUSY"));
}

#[test]
fn only_row_changes_are_counted() {
    let database = Database::new();
    database.call(&[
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
        let results = database.call(&["INSERT INTO t VALUES (1), (2)", sql]);
        let counts = [0, 1].map(|at| results[at]["affected_row_count"].as_u64());
        assert_eq!(counts, [Some(2), Some(0)], "{sql}");
    }
}

#[test]
fn temporary_objects_are_denied() {
    let database = Database::new();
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
    let database = Database::new();
    let results = database.call(&[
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
    let database = Database::new();
    let path = &database.file().stored.path;
    let other = Connection::open(path).expect("connection should open");
    other
        .execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")
        .expect("checkpoint should succeed");
    let file = std::fs::File::options().write(true).open(path);
    let rotted = file.and_then(|file| file.write_all_at(&[7; 100], 4096));
    rotted.expect("file should be writable");
    let read = code(&mut database.session(), "SELECT x FROM t");
    assert_eq!(read, Some("DATABASE_CORRUPT"));
}

#[test]
fn idle_transaction_does_not_survive_its_state_machine() {
    let database = Database::new();
    let streams = Streams::new(10);
    let mut session = database.session();
    send_request(&mut session, "BEGIN").unwrap();
    send_request(&mut session, "SELECT x FROM t").unwrap();
    let baton = streams.put(session).unwrap();
    database.service.replica.stop().wait().unwrap();
    let resumed = streams.take(&baton, database.default().id);
    assert_eq!(
        resumed.err().map(|failure| failure.code),
        Some("STREAM_EXPIRED")
    );
}

#[test]
fn failed_statement_leaves_no_snapshot_behind() {
    let database = Database::new();
    let mut session = database.session();
    let mut other = database.session();
    let create =
        "CREATE VIRTUAL TABLE r USING rtree(id, low, high); INSERT INTO r VALUES (1, 1, 2)";
    assert_eq!(session.execute_all(create), Ok(()));
    let failing = "INSERT OR ROLLBACK INTO r VALUES (2, 1, 2), (3, 5, 2)";
    for round in 1..=3 {
        assert_eq!(code(&mut session, failing), Some("SQLITE_CONSTRAINT"));
        database.call(&[failing, "INSERT INTO t VALUES (0)"]);
        assert_eq!(code(&mut other, "INSERT INTO t VALUES (0)"), None);
        assert_eq!(
            database.call(&["INSERT INTO t VALUES (0)"])[0].get("message"),
            None
        );
        let count = send_request(&mut session, "SELECT count(*) FROM t");
        assert_eq!(count, Ok(vec![3 * round]));
    }
}

#[test]
fn every_committed_state_can_be_imported() {
    let database = Database::new();
    let script = "CREATE TABLE c (x CHECK (x > 0)); PRAGMA ignore_check_constraints = ON;
        INSERT INTO c VALUES (0); INSERT INTO t VALUES (1);
        CREATE VIRTUAL TABLE f USING fts4(x, content=t)";
    assert_eq!(database.session().execute_all(script), Ok(()));
    database.reimport();
    assert_eq!(database.rows(), [1]);
}
