//! Tests data directories that are lost or corrupted.

use apps_testing::data_dir::{self, ensure};
use apps_testing::program::Program;
use serde_json::{Value, json};

const SQL: &str = env!("CARGO_BIN_EXE_little-raft-sql");

/// Runs a statement and returns its rows.
fn execute(sql: &Program, headers: &str, statement: &str) -> Result<Vec<Value>, String> {
    let execute = json!({"type": "execute", "stmt": {"sql": statement}});
    let body = json!({"requests": [execute, {"type": "close"}]}).to_string();
    let length = body.len();
    let response = sql.exchange(&format!(
        "POST /v2/pipeline HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    ));
    let (head, body) = response.split_once("\r\n\r\n").ok_or("no response")?;
    ensure(head.contains(" 200 "), response.clone())?;
    let body: Value = serde_json::from_str(body).unwrap();
    let rows = body["results"][0]["response"]["result"]["rows"].as_array();
    rows.cloned().ok_or(response)
}

#[test]
fn lost_replicas_are_repaired_or_recovered() {
    let write = |sql: &Program, item| {
        execute(sql, "", "CREATE TABLE IF NOT EXISTS t (x PRIMARY KEY)")?;
        execute(sql, "", &format!("INSERT OR IGNORE INTO t VALUES ({item})")).map(drop)
    };
    let count = |sql: &Program| {
        let rows = execute(sql, "x-little-raft-reads: stale\r\n", "SELECT x FROM t")?;
        Ok(rows.len())
    };
    data_dir::check_running_replicas_are_repaired(SQL, write, count);
    data_dir::check_quorum_loss_is_recovered(SQL, write, count);
    data_dir::check_backup_is_restored(SQL, write, count);
}

#[test]
fn repair_at_startup_waits_for_peers() {
    data_dir::check_repair_waits_for_peers(SQL, "catalog", "GET /health");
}
