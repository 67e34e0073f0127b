//! Tests that a statement fails before it exhausts the memory or the stack of the process.

use std::thread;

use apps_testing::{Process, ensure};
use littleraft_test_support::eventually;
use serde_json::{Value, json};

use crate::SQL;

const OUT_OF_MEMORY: &str = "SQLITE_NOMEM";

fn start(flags: &[&str]) -> Process {
    let sql = Process::start(SQL, flags);
    eventually(|| {
        let (status, body) = sql.request("POST /v1/namespaces/other/create", "");
        ensure(status == 200 || body.contains("NAMESPACE_EXISTS"), body)
    });
    for database in ["default", "other"] {
        assert_eq!(codes(&sql, database, &["CREATE TABLE t (x)"]), ["OK"]);
    }
    sql
}

/// Runs scripts in one stream, and returns the error code of each.
fn codes(sql: &Process, database: &str, scripts: &[&str]) -> Vec<String> {
    let sequence = |script| json!({ "type": "sequence", "sql": script });
    let requests: Vec<_> = scripts.iter().map(sequence).collect();
    let request = json!({ "requests": requests });
    let path = format!("POST /dev/{database}/v2/pipeline");
    let (_, body) = sql.request(&path, &request.to_string());
    let response: Value = serde_json::from_str(&body).expect(&body);
    let results = response["results"].as_array().expect(&body).iter();
    let code = |result: &Value| result["error"]["code"].as_str().unwrap_or("OK").to_owned();
    results.map(code).collect()
}

/// Concatenates `level(n)` for each `n` from 1 to `count`.
fn levels(count: usize, level: impl Fn(usize) -> String) -> String {
    (1..=count).map(level).collect()
}

/// Each level is within SQLite's own limits, but the depths of the levels add up.
#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    let sql = start(&[]);
    let nots = "~".repeat(900);
    let unions = " UNION SELECT 1".repeat(400);
    let with = |tables| format!("WITH t0 AS (SELECT x FROM t){tables} SELECT x FROM t50");
    let expressions = levels(50, |n| {
        format!(", t{n} AS (SELECT {nots}x x FROM t{})", n - 1)
    });
    let views = levels(50, |n| {
        format!("CREATE VIEW v{n} AS SELECT {nots}x x FROM v{};", n - 1)
    });
    let columns = levels(50, |n| format!(", c{n} AS ({nots}c{})", n - 1));
    let schema = format!("BEGIN; CREATE TABLE v0 (x); {views} END");
    assert_eq!(codes(&sql, "default", &[&schema]), ["OK"]);
    for (name, query) in [
        ("expressions", with(expressions).as_str()),
        ("views", "SELECT x FROM v50"),
        (
            "generated columns",
            &format!("CREATE TABLE g (c0{columns})"),
        ),
    ] {
        assert_eq!(codes(&sql, "default", &[query]), [OUT_OF_MEMORY], "{name}");
    }
    // ORMs generate statements up to SQLite's own limits.
    let alternatives = levels(990, |n| format!(" OR x = {n}"));
    let query = format!("SELECT x FROM t WHERE x = 0{alternatives}{unions}");
    assert_eq!(codes(&sql, "default", &[&query]), ["OK"]);
}

#[test]
fn memory_limit_fails_only_the_statement_that_exceeds_it() {
    let sql = start(&["--max-statement-memory=8MiB"]);
    let insert =
        |rows| format!("INSERT INTO t SELECT zeroblob(1000) FROM generate_series(1, {rows});");
    let wide = levels(40, |n| format!(", zeroblob(1000000) || {n}"));
    let transaction = format!("BEGIN; {}", insert(1_000).repeat(40));
    let wide = format!("SELECT 0{wide}");
    let large = insert(40_000);
    let small = insert(1_000);
    let scripts = [&wide, &large, &transaction, "ROLLBACK", &small];
    let results = thread::scope(|scope| {
        let client = scope.spawn(|| codes(&sql, "default", &scripts));
        // The state machine applies these writes while the other statements reach the limit.
        while !client.is_finished() {
            assert_eq!(codes(&sql, "other", &[&insert(10)]), ["OK"]);
        }
        client.join().unwrap()
    });
    assert_eq!(results[..3], [OUT_OF_MEMORY; 3]);
    assert_eq!(results[3..], ["OK"; 2]);
}
