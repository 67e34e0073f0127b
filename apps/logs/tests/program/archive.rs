//! Tests point-in-time recovery of the log store.

use std::time::SystemTime;

use apps_testing::{Cluster, Process};
use serde_json::{Value, json};

use crate::LOGS;

fn push(logs: &Process, text: &str) {
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .expect("clock should be after 1970");
    let values = [[&now.as_nanos().to_string(), text]];
    let body = json!({"streams": [{"stream": {"app": "shop"}, "values": values}]});
    let (status, response) = logs.request("POST /loki/api/v1/push", &body.to_string());
    assert_eq!(status, 204, "{response}");
}

fn lines(logs: &Process) -> Vec<Value> {
    let query = "GET /loki/api/v1/query_range?query=%7B%7D&direction=forward";
    let (_, text) = logs.request(query, "");
    let response: Value = serde_json::from_str(&text).expect(&text);
    let values = response["data"]["result"][0]["values"].as_array();
    values
        .expect(&text)
        .iter()
        .map(|value| value[1].clone())
        .collect()
}

#[test]
fn restore_discards_lines_after_the_chosen_time() {
    let cluster = Cluster::new(LOGS, 1);
    let logs = cluster.start(&[]).remove(0);
    push(&logs, "old");
    let before = cluster.restore_point();
    push(&logs, "a password");
    cluster.restore_point();
    drop(logs);

    cluster.restore(&before);
    let logs = cluster.start(&[]).remove(0);
    push(&logs, "new");
    assert_eq!(lines(&logs), ["old", "new"]);
    let (_, metrics) = logs.request("GET /metrics", "");
    assert!(metrics.contains("\nlittle_raft_archive_is_writer 1\n"));
    assert!(metrics.contains("\nlittle_raft_archive_clock_offset_seconds "));
    let later = cluster.restore_point();
    drop(logs);

    cluster.restore(&later);
    assert_eq!(lines(&cluster.start(&[])[0]), ["old", "new"]);
}

#[test]
fn wiped_cluster_waits_for_a_restore() {
    let cluster = Cluster::new(LOGS, 1);
    let logs = cluster.start(&[]);
    push(&logs[0], "old");
    let logs = cluster.lose_all_disks(logs);
    push(&logs[0], "new");
    assert_eq!(lines(&logs[0]), ["old", "new"]);
}
