//! Tests data directories that are lost or corrupted.

use apps_testing::{Process, data_dir};

use crate::SQL;
use crate::client::execute;

#[test]
fn lost_replicas_are_repaired_or_recovered() {
    let write = |sql: &Process, item| {
        execute(sql, "", "CREATE TABLE IF NOT EXISTS t (x PRIMARY KEY)")?;
        execute(sql, "", &format!("INSERT OR IGNORE INTO t VALUES ({item})")).map(drop)
    };
    let count = |sql: &Process| {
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
