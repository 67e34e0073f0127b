//! Tests the databases on full disks.

#![cfg(target_os = "linux")]

use apps_testing::full_disk::{App, Cluster, Disk, Keys, Response, ensure};
use apps_testing::program::Program;
use littleraft_test_support::eventually;
use serde_json::{Value, json};

/// Runs a statement with additional header lines, and returns its rows.
fn execute(sql: &Program, headers: &str, statement: &str) -> Response<Vec<Value>> {
    let requests = json!([{"type": "execute", "stmt": {"sql": statement}}, {"type": "close"}]);
    let body = json!({ "requests": requests }).to_string();
    let length = body.len();
    let response = sql.exchange(&format!(
        "POST /v2/pipeline HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    ));
    let rows = response.split_once("\r\n\r\n").and_then(|(_, body)| {
        let body: Value = serde_json::from_str(body).ok()?;
        let rows = &body["results"][0]["response"]["result"]["rows"];
        rows.as_array().cloned()
    });
    rows.ok_or(response)
}

fn insert(sql: &Program, id: u64, bytes: usize) -> Response<u64> {
    let statement = format!("INSERT INTO t VALUES ({id}, randomblob({bytes}))");
    execute(sql, "", &statement).map(|_| id)
}

/// Returns the rows that both the leader and this replica have.
fn select(sql: &Program, _: &Keys) -> Response<Keys> {
    let ids = |headers| -> Response<Keys> {
        let rows = execute(sql, headers, "SELECT id FROM t")?;
        let id = |row: &Value| row[0]["value"].as_str()?.parse().ok();
        Ok(rows.iter().filter_map(id).collect())
    };
    Ok(&ids("")? & &ids("x-little-raft-reads: stale\r\n")?)
}

fn delete(sql: &Program, id: u64) -> Response<()> {
    execute(sql, "", &format!("DELETE FROM t WHERE id = {id}")).map(drop)
}

#[test]
fn cluster_survives_full_disks() {
    let app = App {
        binary: env!("CARGO_BIN_EXE_little-raft-sql"),
        flags: &[],
        is_durable: true,
        rejection: "SQLITE_FULL",
        write: insert,
        read: select,
        delete: Some(delete),
    };
    let Some(mut cluster) = Cluster::start(app) else {
        return;
    };
    let create = "CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, data)";
    eventually(|| execute(&cluster.replicas[0], "", create));
    cluster.survive_full_disks();

    // Deleting a database frees its files.
    let has_files = |disk: &Disk| {
        let files = disk.data_dir().join("state/databases").read_dir();
        files.unwrap().next().is_some()
    };
    cluster.disks.iter().for_each(Disk::fill);
    eventually(|| {
        let (status, response) = cluster.replicas[0].call("DELETE /v1/namespaces/default", "");
        ensure(matches!(status, 200 | 404), &response)
    });
    eventually(|| ensure(!cluster.disks.iter().any(has_files), "files remain"));
}
