//! Tests the log store on full disks.

#![cfg(target_os = "linux")]

use std::fs;
use std::time::SystemTime;

use apps_testing::full_disk::{App, Disk, Keys, Response, Scenario};
use apps_testing::{Process, ensure};
use littleraft_test_support::eventually;
use serde_json::{Value, json};

use crate::LOGS;

fn push(logs: &Process, number: u64, bytes: usize) -> Response<u64> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos();
    let values = [[now.to_string(), format!("{number} {}", "x".repeat(bytes))]];
    let body = json!({"streams": [{"stream": {"app": "shop"}, "values": values}]});
    let (status, response) = logs.request("POST /loki/api/v1/push", &body.to_string());
    ensure(status == 204, format!("{status} {response}")).map(|()| number)
}

fn query(logs: &Process, _: &Keys) -> Response<Keys> {
    let (status, text) = logs.request("GET /loki/api/v1/query_range?query=%7B%7D&limit=5000", "");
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
        binary: LOGS,
        // With this limit, a chunk has 512 KiB.
        flags: &["--retention-mib=8"],
        is_durable: true,
        rejection: "503 disk is full",
        write: push,
        read: query,
        delete: None,
    };
    let Some(mut scenario) = Scenario::start(app) else {
        return;
    };
    scenario.run();

    // The retention policy deletes lines even though no new lines are accepted.
    assert!(scenario.disks.iter().all(|disk| chunk_files(disk) > 1));
    scenario.disks.iter().for_each(Disk::fill);
    scenario.administer(&["policy", "--retention-mib=0"]);
    for disk in &scenario.disks {
        eventually(|| ensure(chunk_files(disk) == 1, "old chunks remain"));
    }
}
