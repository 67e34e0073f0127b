//! Tests of version 1 of the HTTP API.

use serde_json::{Value, json};

use crate::fixtures::TestDatabase;
use crate::http::api::ApiOptions;

fn post(database: &TestDatabase, path: &str, body: Value) -> (u16, Value) {
    let (status, body) = database.send("POST", path, body.to_string());
    (status, serde_json::from_slice(&body).unwrap())
}

fn statement(sql: &str) -> Value {
    json!({ "stmt": { "sql": sql } })
}

#[test]
fn execute_returns_a_result_or_an_error_status() {
    let database = TestDatabase::new();
    let execute = |body| post(&database, "/dev/default/v1/execute", body);
    let (status, body) = execute(statement("INSERT INTO t VALUES (5)"));
    assert_eq!(status, 200);
    assert_eq!(body["result"]["last_insert_rowid"], "1");
    let (status, body) = execute(statement("SELECT * FROM missing"));
    assert_eq!((status, &body["code"]), (400, &json!("SQLITE_UNKNOWN")));
    let (status, body) = execute(json!({ "stmt": 1 }));
    assert_eq!((status, &body["code"]), (400, &json!("REQUEST_INVALID")));
    let (_, body) = database.send("POST", "/v1/execute", statement("SELECT 1e999").to_string());
    assert!(str::from_utf8(&body).unwrap().contains(r#""value":1e999"#));
}

#[test]
fn batch_leaves_no_transaction_open() {
    let database = TestDatabase::new();
    let steps = ["INSERT INTO t VALUES (1)", "BEGIN", "DELETE FROM t", "?"].map(statement);
    let (status, body) = post(
        &database,
        "/v1/batch",
        json!({ "batch": { "steps": steps } }),
    );
    assert_eq!(status, 200);
    assert_eq!(body["result"]["step_results"][2]["affected_row_count"], 1);
    assert_eq!(body["result"]["step_errors"][3]["code"], "SQL_PARSE_ERROR");
    database.pipeline(&["INSERT INTO t VALUES (2)"]);
    assert_eq!(database.rows(), [1, 2]);
}

#[test]
fn token_is_required() {
    let database = TestDatabase::with(ApiOptions {
        tokens: vec!["the-token-of-the-operator".to_owned()],
        ..ApiOptions::default()
    });
    for path in ["/v1/execute", "/v1/batch"] {
        assert_eq!(post(&database, path, statement("SELECT 1")).0, 401);
    }
}
