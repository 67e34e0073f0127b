//! Tests the log store on full disks.

#![cfg(target_os = "linux")]

use std::fs;
use std::time::SystemTime;

use apps_testing::full_disk::{App, Cluster, Disk, Keys, Response, ensure};
use apps_testing::program::Program;
use littleraft_test_support::eventually;
use serde_json::{Value, json};

fn push(logs: &Program, number: u64, bytes: usize) -> Response<u64> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos();
    let values = [[now.to_string(), format!("{number} {}", "x".repeat(bytes))]];
    let body = json!({"streams": [{"stream": {"app": "shop"}, "values": values}]});
    let (status, response) = logs.call("POST /loki/api/v1/push", &body.to_string());
    ensure(status == 204, &format!("{status} {response}")).map(|()| number)
}

fn query(logs: &Program, _: &Keys) -> Response<Keys> {
    let (status, text) = logs.call("GET /loki/api/v1/query_range?query=%7B%7D&limit=5000", "");
    ensure(status == 200, &text)?;
    let response: Value = serde_json::from_str(&text).unwrap();
    let lines = response["data"]["result"][0]["values"].as_array();
    let number = |line: &Value| line[1].as_str()?.split(' ').next()?.parse().ok();
    Ok(lines.into_iter().flatten().filter_map(number).collect())
}

fn chunk_files(disk: &Disk) -> usize {
    let files = fs::read_dir(disk.data_dir().join("state")).unwrap();
    let paths = files.map(|file| file.unwrap().path());
    let chunks = paths.filter(|path| {
        path.extension()
            .is_some_and(|extension| extension == "parquet")
    });
    chunks.count()
}

#[test]
fn cluster_survives_full_disks() {
    let app = App {
        binary: env!("CARGO_BIN_EXE_little-raft-logs"),
        // With this limit, a chunk has 512 KiB.
        flags: &["--retention-mib=8"],
        is_durable: true,
        rejection: "503 disk is full",
        write: push,
        read: query,
        delete: None,
    };
    let Some(mut cluster) = Cluster::start(app) else {
        return;
    };
    cluster.survive_full_disks();

    // The retention policy deletes lines even though no new lines are accepted.
    assert!(cluster.disks.iter().all(|disk| chunk_files(disk) > 1));
    cluster.disks.iter().for_each(Disk::fill);
    cluster.administer(&["policy", "--retention-mib=0"]);
    for disk in &cluster.disks {
        eventually(|| ensure(chunk_files(disk) == 1, "old chunks remain"));
    }
}
