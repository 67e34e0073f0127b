//! Tests that the flags of one replica do not change the cluster's policy.

use std::fs;
use std::time::{Duration, SystemTime};

use apps_testing::{Cluster, Process, ensure};
use littleraft_test_support::eventually;
use serde_json::json;

use crate::LOGS;

const QUERY: &str = "GET /loki/api/v1/query_range?query=%7B%7D&start=0";

fn push(logs: &Process, age_days: u64) -> (u16, String) {
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap() - Duration::from_secs(age_days * 86_400);
    let values = [[time.as_nanos().to_string(), format!("age {age_days}")]];
    let body = json!({"streams": [{"stream": {"app": "shop"}, "values": values}]});
    logs.request("POST /loki/api/v1/push", &body.to_string())
}

fn push_until_accepted(logs: &Process, age_days: u64) {
    eventually(|| {
        let (status, response) = push(logs, age_days);
        ensure(status == 204, response)
    });
}

/// Returns the result of a query for all lines.
fn query(logs: &Process) -> String {
    eventually(|| match logs.request(QUERY, "") {
        (200, result) => Ok(result),
        (_, error) => Err(error),
    })
}

#[test]
fn retention_changes_only_by_command() {
    let cluster = Cluster::new(LOGS, 1);
    let mut logs = cluster.serve_one(1, &["--retention-hours=720"]);
    push_until_accepted(&logs, 20);
    logs.terminate();

    let logs = cluster.serve_one(1, &["--retention-mib=0"]);
    push_until_accepted(&logs, 10);
    push_until_accepted(&logs, 0);
    assert_eq!(query(&logs).matches("age ").count(), 3);
    eventually(|| ensure(logs.log().contains("little-raft-logs policy"), logs.log()));

    let policy = cluster.run(&["policy", "--retention-hours=24"]).unwrap();
    let expected = "--retention-hours 24 --retention-mib 10240 --require-auth false";
    assert_eq!(policy.trim(), expected);
    assert_eq!(push(&logs, 10).0, 400);
}

#[test]
fn replica_without_users_serves_nothing() {
    let cluster = Cluster::new(LOGS, 1);
    fs::write(cluster.path("users"), "ann:secret").unwrap();
    let mut logs = cluster.serve_one(1, &["--user-file=users"]);
    eventually(|| {
        let policy = cluster.run(&["policy"])?;
        ensure(policy.contains("--require-auth true"), policy)
    });
    logs.terminate();

    let logs = cluster.serve_one(1, &[]);
    eventually(|| {
        let (status, response) = logs.request(QUERY, "");
        assert_eq!(status, 503, "{response}");
        ensure(response.contains("--user-file"), response)
    });
    cluster.run(&["policy", "--require-auth=false"]).unwrap();
    assert_eq!(logs.request(QUERY, "").0, 200);
}

#[test]
fn expired_lines_can_be_read_from_a_restored_cluster() {
    let cluster = Cluster::new(LOGS, 1);
    // With this size limit, each line becomes a chunk, which can be deleted.
    let logs = cluster.start(&["--retention-hours=720", "--retention-mib=0"]);
    push_until_accepted(&logs[0], 20);
    let before = cluster.restore_point();
    cluster.run(&["policy", "--retention-hours=24"]).unwrap();
    assert!(!query(&logs[0]).contains("age 20"));
    drop(logs);

    cluster.restore(&before);
    let logs = cluster.start(&[]);
    cluster.run(&["policy", "--retention-hours=9999"]).unwrap();
    assert!(query(&logs[0]).contains("age 20"));
}

#[test]
fn replica_deletes_expired_lines() {
    let cluster = Cluster::new(LOGS, 1);
    let logs = cluster.start(&["--retention-hours=720", "--retention-mib=0"]);
    push_until_accepted(&logs[0], 20);
    let mut hours = 24;
    eventually(|| {
        // Each attempt changes the policy, because the replica may not have seen the earlier ones.
        hours = hours % 400 + 1;
        cluster.run(&["policy", &format!("--retention-hours={hours}")])?;
        let (_, metrics) = logs[0].request("GET /metrics", "");
        ensure(metrics.contains("\nlogs_lines 0\n"), metrics)
    });
}
