//! Tests the `tail` subcommand.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use apps_testing::{Process, ensure};
use littleraft_test_support::eventually;

use crate::LOGS;

#[test]
fn tail_fails_when_its_replica_stops() {
    let logs = Process::start(LOGS, &[]);
    eventually(|| {
        let record = r#"{"body": {"stringValue": "hello"}}"#;
        let body =
            format!(r#"{{"resourceLogs": [{{"scopeLogs": [{{"logRecords": [{record}]}}]}}]}}"#);
        let (status, response) = logs.request("POST /otlp/v1/logs", &body);
        ensure(status == 200, response)
    });
    let mut tail = Command::new(LOGS)
        .args(["tail", &format!("--address={}", logs.address)])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(tail.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().contains("hello"));
    drop(logs);
    eventually(|| {
        tail.try_wait()
            .unwrap()
            .ok_or("`tail` is still running".to_owned())
    });
    let output = tail.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("lost the connection"),
        "{output:?}"
    );
}
