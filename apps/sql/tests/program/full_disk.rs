//! Tests the databases on full disks.

#![cfg(target_os = "linux")]

use apps_testing::full_disk::{App, Disk, Keys, Response, Scenario};
use apps_testing::{Process, ensure};
use littleraft_test_support::eventually;
use serde_json::Value;

use crate::SQL;
use crate::client::execute;

fn insert(sql: &Process, id: u64, bytes: usize) -> Response<u64> {
    let statement = format!("INSERT INTO t VALUES ({id}, randomblob({bytes}))");
    execute(sql, "", &statement).map(|_| id)
}

/// Returns the rows that both the leader and this replica have.
fn select(sql: &Process, _: &Keys) -> Response<Keys> {
    let ids = |headers| -> Response<Keys> {
        let rows = execute(sql, headers, "SELECT id FROM t")?;
        let id = |row: &Value| row[0]["value"].as_str()?.parse().ok();
        Ok(rows.iter().filter_map(id).collect())
    };
    Ok(&ids("")? & &ids("x-little-raft-reads: stale\r\n")?)
}

fn delete(sql: &Process, id: u64) -> Response<()> {
    execute(sql, "", &format!("DELETE FROM t WHERE id = {id}")).map(drop)
}

#[test]
fn cluster_survives_full_disks() {
    let app = App {
        binary: SQL,
        flags: &[],
        is_durable: true,
        rejection: "SQLITE_FULL",
        write: insert,
        read: select,
        delete: Some(delete),
    };
    let Some(mut scenario) = Scenario::start(app) else {
        return;
    };
    let create = "CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, data)";
    eventually(|| execute(&scenario.replicas[0], "", create));
    scenario.run();

    // Deleting a database frees its files.
    let has_files = |disk: &Disk| {
        let files = disk.data_dir().join("state/databases").read_dir();
        files.unwrap().next().is_some()
    };
    scenario.disks.iter().for_each(Disk::fill);
    eventually(|| {
        let (status, response) = scenario.replicas[0].request("DELETE /v1/namespaces/default", "");
        ensure(matches!(status, 200 | 404), response)
    });
    eventually(|| ensure(!scenario.disks.iter().any(has_files), "files remain"));
}
