//! Tests the queue on full disks.

#![cfg(target_os = "linux")]

use std::io::{Write, read_to_string};
use std::net::TcpStream;
use std::process::Command;

use apps_testing::full_disk::{App, Keys, Response, Scenario};
use apps_testing::{Process, ensure};
use littleraft_test_support::{eventually, free_address};

use crate::JOBS;

fn put(jobs: &Process, _: u64, bytes: usize) -> Response<u64> {
    let body = "x".repeat(bytes);
    let response = jobs.exchange(&format!("put 0 0 60 {bytes}\r\n{body}\r\nquit\r\n"));
    let id = response.trim().strip_prefix("INSERTED ");
    id.and_then(|id| id.parse().ok()).ok_or(response)
}

fn peek(jobs: &Process, ids: &Keys) -> Response<Keys> {
    let requests: String = ids.iter().map(|id| format!("peek {id}\r\n")).collect();
    let response = jobs.exchange(&(requests + "quit\r\n"));
    ensure(!response.contains("INTERNAL_ERROR"), "read failed")?;
    let id = |line: &str| line.strip_prefix("FOUND ")?.split(' ').next()?.parse().ok();
    Ok(response.lines().filter_map(id).collect())
}

fn delete(jobs: &Process, id: u64) -> Response<()> {
    let response = jobs.exchange(&format!("delete {id}\r\nquit\r\n"));
    // An earlier attempt with an unknown outcome may already have deleted the job.
    let is_gone = matches!(response.trim(), "DELETED" | "NOT_FOUND");
    ensure(is_gone, response)
}

#[test]
fn cluster_survives_full_disks() {
    let app = App {
        binary: JOBS,
        flags: &[],
        is_durable: false,
        rejection: "OUT_OF_MEMORY",
        write: put,
        read: peek,
        delete: Some(delete),
    };
    if let Some(mut scenario) = Scenario::start(app) {
        scenario.run();
    }
}

#[test]
fn replica_runs_while_its_log_output_is_full() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" "$@" 2>/dev/full"#, JOBS, "serve"]);
    command.arg(format!("--members=1={}", free_address()));
    let jobs = Process::serve(command.arg("--data-dir").arg(dir.path().join("data")));
    // `Process::connect` cannot be used, because it waits for a log message.
    let send = || {
        let mut stream = TcpStream::connect(jobs.address)?;
        stream.write_all(b"put 0 0 60 1\r\nx\r\nquit\r\n")?;
        read_to_string(stream)
    };
    eventually(|| {
        let response = send().map_err(|error| error.to_string())?;
        ensure(response.starts_with("INSERTED "), response)
    });
}
