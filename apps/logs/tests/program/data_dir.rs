//! Tests data directories that are lost or corrupted.

use std::time::SystemTime;

use apps_testing::{Process, data_dir, ensure};
use serde_json::json;

use crate::LOGS;

#[test]
fn lost_replicas_are_repaired_or_recovered() {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos();
    let write = |logs: &Process, item| {
        let values = [[now.to_string(), format!("item {item}")]];
        let body = json!({"streams": [{"stream": {"app": "shop"}, "values": values}]});
        let (status, response) = logs.request("POST /loki/api/v1/push", &body.to_string());
        ensure(status == 204, response)
    };
    let count = |logs: &Process| {
        let (status, response) = logs.request("GET /loki/api/v1/query_range?query=%7B%7D", "");
        let count = response.matches("item ").count();
        ensure(status == 200, response).map(|()| count)
    };
    data_dir::check_running_replicas_are_repaired(LOGS, write, count);
    data_dir::check_quorum_loss_is_recovered(LOGS, write, count);
    data_dir::check_backup_is_restored(LOGS, write, count);
}

#[test]
fn repair_at_startup_waits_for_peers() {
    data_dir::check_repair_waits_for_peers(LOGS, "state", "GET /ready");
}
