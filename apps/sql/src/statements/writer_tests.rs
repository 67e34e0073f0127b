//! Tests that clients are isolated from each other when their requests share one transaction.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

use littleraft_test_support::until;
use serde_json::{Value, json};

use crate::fixtures::{TestDatabase, query};
use crate::statements::queues::ClientQueues;

const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

impl TestDatabase {
    /// Queues these requests for the writer in order. Returns their results and the number of log
    /// entries used.
    fn run_as_group(&self, requests: &[&[&str]]) -> (Vec<Vec<Value>>, u64) {
        let commits = || self.service.commits.load(Ordering::Relaxed);
        let before = commits();
        let database = self.default_database();
        let permit = self
            .service
            .acquire_write_permit(&self.file())
            .expect("write permit should be available");
        let results = thread::scope(|scope| {
            let mut clients = Vec::new();
            for request in requests {
                clients.push(scope.spawn(|| self.pipeline(request)));
                until("the request is queued", || {
                    database.queues.writes.count() >= clients.len()
                });
            }
            drop(permit);
            clients
                .into_iter()
                .map(|client| client.join().expect("client thread should not panic"))
                .collect::<Vec<_>>()
        });
        (results, commits() - before)
    }

    fn numbers(&self, sql: &str) -> Vec<i64> {
        query(&mut self.session(), sql).expect(sql)
    }
}

/// Returns the code of each request's first error.
fn codes(requests: &[Vec<Value>]) -> Vec<Option<&str>> {
    let code = requests
        .iter()
        .map(|results| results.iter().find_map(|result| result["code"].as_str()));
    code.collect()
}

#[test]
fn queued_requests_share_an_entry() {
    let database = TestDatabase::new();
    database.pipeline(&["CREATE UNIQUE INDEX i ON t (x)"]);
    // The writer adds requests to a transaction only for a short time, which a single preemption
    // can exceed.
    assert!((0..100).any(|_| entries_for_three_writes(&database) < 3));
}

/// Queues three requests that write rows and one that has no effect, and checks their results.
fn entries_for_three_writes(database: &TestDatabase) -> u64 {
    database.pipeline(&["DELETE FROM t"]);
    let (results, entries) = database.run_as_group(&[
        &["INSERT INTO t VALUES (1)"],
        &[
            "BEGIN",
            "INSERT INTO t VALUES (2)",
            "INSERT INTO t VALUES (3)",
            "COMMIT",
        ],
        &["INSERT INTO t VALUES (5), (1)"],
        &["INSERT OR FAIL INTO t VALUES (6), (1), (7)"],
    ]);
    let constraint = Some("SQLITE_CONSTRAINT");
    assert_eq!(codes(&results), [None, None, constraint, constraint]);
    assert_eq!(database.rows(), [1, 2, 3, 6]);
    entries
}

#[test]
fn rollback_does_not_affect_other_requests() {
    let database = TestDatabase::new();
    database.pipeline(&["CREATE TABLE s (x INTEGER) STRICT"]);
    let (results, _) = database.run_as_group(&[
        &["INSERT INTO t VALUES (1)"],
        &[
            "BEGIN",
            "INSERT INTO t VALUES (2)",
            "ROLLBACK",
            "BEGIN",
            "COMMIT",
        ],
        &["INSERT INTO s VALUES (3), ('text')"],
        &["INSERT INTO t VALUES (4), (4) RETURNING zeroblob(33600000)"],
        // This request's second transaction causes the request to be retried in a session, although
        // its first transaction has already run in the shared transaction.
        &["INSERT INTO t VALUES (5)", "INSERT INTO t VALUES (6)"],
    ]);
    let failures = [Some("SQLITE_CONSTRAINT"), Some("RESPONSE_TOO_LARGE")];
    assert_eq!(
        codes(&results),
        [None, None, failures[0], failures[1], None]
    );
    assert_eq!(database.rows(), [1, 5, 6]);
    assert!(database.numbers("SELECT x FROM s").is_empty());
}

#[test]
fn foreign_key_is_not_satisfied_by_another_client() {
    let database = TestDatabase::new();
    database.pipeline(&[
        "CREATE TABLE parent (id INTEGER PRIMARY KEY)",
        "CREATE TABLE child (id REFERENCES parent (id) DEFERRABLE INITIALLY DEFERRED)",
    ]);
    let (results, _) = database.run_as_group(&[
        &["INSERT INTO child VALUES (1)"],
        &[
            "BEGIN",
            "INSERT INTO parent VALUES (1)",
            "DELETE FROM child",
            "DELETE FROM parent",
            "COMMIT",
        ],
        &[
            "BEGIN",
            "INSERT INTO child VALUES (2)",
            "INSERT INTO parent VALUES (2)",
            "COMMIT",
        ],
    ]);
    assert_eq!(codes(&results), [Some("SQLITE_CONSTRAINT"), None, None]);
    assert_eq!(database.numbers("SELECT id FROM child"), [2]);
}

#[test]
fn full_rollback_loses_only_its_own_rows() {
    let database = TestDatabase::new();
    database.pipeline(&[
        "CREATE UNIQUE INDEX i ON t (x)",
        "CREATE TRIGGER g AFTER INSERT ON t WHEN new.x = 13 \
         BEGIN SELECT RAISE(ROLLBACK, 'no'); END",
    ]);
    let (results, _) = database.run_as_group(&[
        &["INSERT INTO t VALUES (1)"],
        &["INSERT OR ROLLBACK INTO t VALUES (2), (2)"],
        &["INSERT INTO t VALUES (3)"],
        &["INSERT INTO t VALUES (4), (13)"],
        &["INSERT INTO t VALUES (5)"],
    ]);
    let constraint = Some("SQLITE_CONSTRAINT");
    assert_eq!(codes(&results), [None, constraint, None, constraint, None]);
    assert_eq!(database.rows(), [1, 3, 5]);
}

#[test]
fn row_ids_and_change_counts_are_isolated() {
    let database = TestDatabase::new();
    database.pipeline(&["CREATE UNIQUE INDEX i ON t (x)"]);
    let (results, _) = database.run_as_group(&[
        &["INSERT INTO t VALUES (1), (2)"],
        &["INSERT OR IGNORE INTO t VALUES (1)"],
        &["INSERT INTO t VALUES (10 + last_insert_rowid())"],
        &["INSERT INTO t VALUES (20 + CHANGES())"],
    ]);
    assert_eq!(results[1][0]["last_insert_rowid"], "0");
    assert_eq!(results[1][0]["affected_row_count"], 0);
    assert_eq!(codes(&results[2..]), [Some("SQLITE_UNKNOWN"); 2]);
    assert_eq!(database.rows(), [1, 2]);
    let read = database.pipeline(&["SELECT last_insert_rowid()"]);
    assert_eq!(read[0]["code"], "SQLITE_UNKNOWN");
}

#[test]
fn connection_settings_are_isolated() {
    let database = TestDatabase::new();
    let like = "INSERT INTO t VALUES ('a' LIKE 'A')";
    database.run_as_group(&[&[like], &["PRAGMA case_sensitive_like = ON", like], &[like]]);
    assert_eq!(database.rows(), [0, 1, 1]);
    database.pipeline(&["PRAGMA case_sensitive_like = ON"]);
    assert_eq!(database.numbers("SELECT 'a' LIKE 'A'"), [1]);
}

#[test]
fn slow_statement_runs_alone_until_its_timeout() {
    let database = TestDatabase::new();
    let config = json!({ "statement_timeout_ms": 1_000 }).to_string();
    assert_eq!(
        database
            .send("POST", "/v1/namespaces/default/config", config)
            .0,
        200
    );
    let slow = format!("{ENDLESS} INSERT INTO t SELECT 2 FROM n WHERE i = 2000000 LIMIT 1");
    let endless = format!("{ENDLESS} INSERT INTO t SELECT count(*) FROM n");
    let insert = |row| format!("INSERT INTO t VALUES ({row})");
    let (results, _) = database.run_as_group(&[&[&insert(1)], &[&endless], &[&insert(3)]]);
    assert_eq!(codes(&results), [None, Some("SQLITE_INTERRUPT"), None]);
    let config = json!({ "statement_timeout_ms": null }).to_string();
    assert_eq!(
        database
            .send("POST", "/v1/namespaces/default/config", config)
            .0,
        200
    );
    let (results, entries) = database.run_as_group(&[&[&insert(4)], &[&slow]]);
    assert_eq!((codes(&results), entries), (vec![None, None], 2));
    assert_eq!(database.rows(), [1, 2, 3, 4]);
}

#[test]
fn statement_cache_is_invalidated_by_schema_changes() {
    let database = TestDatabase::new();
    let insert: &[&str] = &["INSERT INTO t (x) VALUES (0)"];
    database.run_as_group(&[insert, insert, insert]);
    for _ in 0..3 {
        database.pipeline(&["SELECT * FROM t"]);
    }
    let mut other = database.session();
    for sql in [
        "ALTER TABLE t ADD COLUMN y",
        "CREATE TRIGGER g BEFORE INSERT ON t BEGIN UPDATE t SET y = changes() WHERE rowid = 1; END",
    ] {
        query(&mut other, sql).expect(sql);
    }
    // A cached statement would run the trigger with the change count of another client.
    let (results, _) = database.run_as_group(&[insert, insert]);
    assert_eq!(codes(&results), [Some("SQLITE_UNKNOWN"); 2]);
    let results = database.pipeline(&["SELECT * FROM t LIMIT 1"]);
    assert_eq!(results[0]["cols"][1]["name"], "y", "{results:?}");
}

#[test]
fn no_op_write_sees_the_latest_state() {
    let database = TestDatabase::new();
    let service = &database.service;
    // A leader performs one read barrier before it serves its first request.
    database.pipeline(&["SELECT 1"]);
    // The entry is committed, but the replica cannot apply it yet.
    let command = database.command("INSERT INTO t VALUES (1)");
    let (resume, resumed) = std::sync::mpsc::channel::<()>();
    let _read = service.replica.read_stale(move |_| resumed.recv());
    let _proposed = service.replica.propose(command);
    until("the entry is committed", || {
        let status = service.replica.status();
        status.committed > status.applied
    });
    let statistics = database.default_database().queues.statistics.clone();
    let update = "UPDATE t SET x = 2";
    let before = statistics.count();
    thread::scope(|scope| {
        let request = scope.spawn(|| database.pipeline(&[update]));
        until("the statement has run", || statistics.count() > before);
        drop(resume);
        assert_eq!(
            request.join().expect("client thread should not panic")[0]["affected_row_count"],
            1
        );
    });
}

#[tokio::test]
async fn burst_of_responses_does_not_delay_other_tasks() {
    let queues = Arc::new(ClientQueues::default());
    let responses: [_; 64] = std::array::from_fn(|_| {
        let queues = Arc::clone(&queues);
        tokio::spawn(async move { queues.pace_response().await })
    });
    // Like a read, this task passes through the run queue several times.
    for _ in 0..4 {
        tokio::task::yield_now().await;
    }
    let sent = responses.iter().filter(|task| task.is_finished()).count();
    assert!(sent <= 8, "{sent} responses were sent first");
}
