//! Uses `strace` to check that a write is synced on a majority before it is acknowledged.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use littleraft_api::etcdserverpb::PutRequest;
use littleraft_test_support::skipped;

use crate::common::timeouts::block_on;
use crate::common::{PROGRAM, Server, free_url};
use crate::ctl::retry;

const WRITES: usize = 40;

/// Records each thread's writes and syncs in a file, with start times and durations.
fn trace(server: &Server) -> Option<Child> {
    let calls = ["-ff", "-ttt", "-T", "-y", "-s", "4000", "-e", "trace=pwrite64,fdatasync"];
    // Delay each sync, so that the test detects a write that is acknowledged before its sync has
    // finished.
    let slow = ["-e", "inject=fdatasync:delay_enter=10000"];
    strace(server, &[&calls[..], &slow].concat())
}

/// Attaches `strace` to a server, with its output next to the data directory. Returns `None` if
/// tracing is unavailable.
pub fn strace(server: &Server, args: &[&str]) -> Option<Child> {
    let mut strace = Command::new("strace")
        .args(args)
        .arg("-o")
        .arg(server.dir.path().join("trace"))
        .args(["-p", &server.pid().to_string()])
        .stderr(Stdio::piped())
        .spawn()
        .ok()?;
    let mut logged = String::new();
    let mut stderr = BufReader::new(strace.stderr.as_mut().expect("stream should be piped"));
    stderr.read_line(&mut logged).expect("strace output should be UTF-8");
    if logged.contains("attached") {
        return Some(strace);
    }
    strace.wait().expect("failed to wait for the process");
    None
}

fn traces(server: &Server) -> Vec<String> {
    let files = fs::read_dir(server.dir.path()).expect("path should exist");
    let paths = files.map(|file| file.expect("path should be readable").path());
    let is_trace = |path: &PathBuf| path.file_stem() == Some("trace".as_ref());
    let read = |path: PathBuf| fs::read_to_string(path).expect("file should be readable");
    paths.filter(is_trace).map(read).collect()
}

/// Returns the Unix time at which the log was synced after the write of `key`.
fn synced_at(thread: &str, key: &str) -> Option<f64> {
    let mut calls = thread.lines().filter(|line| line.contains(".wal>"));
    calls.find(|line| line.contains(" pwrite64(") && line.contains(key))?;
    let flush = calls.next().filter(|line| line.contains(" fdatasync("))?;
    let (call, duration) = flush.strip_suffix('>')?.rsplit_once('<')?;
    let (started_at, call) = call.split_once(' ')?;
    let is_done = call.contains(") = 0 ");
    let finished_at = started_at.parse::<f64>().ok()? + duration.parse::<f64>().ok()?;
    is_done.then_some(finished_at)
}

fn now() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("clock should be after the Unix epoch").as_secs_f64()
}

#[test]
fn write_is_synced_on_majority_before_acknowledgment() {
    let mut servers = Server::three();
    for server in &servers {
        retry(&server.client_url, &["get", "key"]);
    }
    let tracers: Vec<Child> = servers.iter().map_while(trace).collect();
    if tracers.len() < servers.len() {
        return skipped("strace is not installed, or tracing is not permitted");
    }
    let acknowledged = block_on(async {
        let mut acknowledged = Vec::new();
        for number in 0..WRITES {
            let key = format!("witness/{number:03}");
            let request = PutRequest { key: Bytes::from(key.clone()), ..PutRequest::default() };
            let mut kv = servers[number % 3].kv().await;
            kv.put(request).await.expect("cluster should have a leader");
            acknowledged.push((key, now()));
        }
        acknowledged
    });
    servers.iter_mut().for_each(Server::kill);
    for mut tracer in tracers {
        tracer.wait().expect("strace should exit with its target");
    }
    let replicas: Vec<Vec<String>> = servers.iter().map(traces).collect();
    for (key, at) in acknowledged {
        let in_time = |thread: &String| synced_at(thread, &key).is_some_and(|synced| synced <= at);
        let copies = replicas.iter().filter(|threads| threads.iter().any(in_time));
        let copies = copies.count();
        assert!(copies >= 2, "{key} was synced on {copies} replicas");
    }
}

/// Without this sync, a power failure could remove the whole data directory.
#[test]
fn parent_of_a_new_data_directory_is_synced() {
    if Command::new("strace").arg("-V").output().is_err() {
        return skipped("strace is not installed");
    }
    let args = ["-D", "-f", "-y", "-e", "trace=fsync", PROGRAM, "serve"];
    let peer = free_url();
    let server = Server::start_member("strace".as_ref(), &args, &peer, &format!("default={peer}"));
    retry(&server.client_url, &["put", "key", "x"]);
    let parent = fs::canonicalize(format!("{}/..", server.flag("--data-dir"))).unwrap();
    let trace = server.logged();
    assert!(
        trace.contains(&format!("<{}>", parent.display())),
        "{parent:?} was not synced:\n{trace}"
    );
}
