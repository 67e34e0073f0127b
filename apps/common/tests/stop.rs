//! Starts and stops replicas within the test process.

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

use apps_common::{ReplicaOptions, Restorable};
use clap::Parser;
use littleraft::config::Config;
use littleraft::{Context, StateMachine};
use littleraft_test_support::{eventually, free_address};
use serde::{Deserialize, Serialize};

/// The environment variable that passes the data directory to the child process.
const DATA_DIR_VARIABLE: &str = "APPS_TEST_DATA_DIR";

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    replica: ReplicaOptions,
}

#[derive(Clone, Serialize, Deserialize)]
struct Noop;

impl StateMachine for Noop {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: &Context) {}
}

impl Restorable for Noop {
    const CLUSTER_NAME: &str = "test";

    fn create(_: &Path) -> io::Result<Self> {
        Ok(Self)
    }
}

/// Returns the number of threads in this process, or 0 if the system has no procfs.
fn threads() -> usize {
    fs::read_dir("/proc/self/task").map_or(0, Iterator::count)
}

fn stop_a_replica_and_fail(directory: &str) {
    let before = threads();
    let members = format!("--members=1={}", free_address());
    let options = Options::parse_from(["app", "--listen=", &members, "--data-dir", directory]);
    let started = options
        .replica
        .start("test", Config::default(), |builder| builder.start(|| Noop));
    let (replica, ..) = started.expect("replica should start");
    let _ = replica.stop().wait();
    drop(replica);
    // Any background thread could still exit the process.
    eventually(|| match threads().saturating_sub(before) {
        0 => Ok(()),
        count => Err(format!("{count} threads are still running")),
    });
    panic!("the failure after the stop");
}

/// Exiting would cause all running tests to be reported as passing.
#[test]
fn stopped_replica_does_not_exit_the_test_process() {
    if let Ok(directory) = env::var(DATA_DIR_VARIABLE) {
        return stop_a_replica_and_fail(&directory);
    }
    let directory = tempfile::tempdir().expect("temp dir should be created");
    let mut child = Command::new(env::current_exe().expect("test binary should have a path"));
    let output = child
        .env(DATA_DIR_VARIABLE, directory.path())
        .args(["--nocapture", "stopped_replica_does_not_exit"])
        .output();
    let output = output.expect("process should start");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("the failure after the stop"), "{stderr}");
    assert!(!output.status.success());
}

#[test]
fn replica_does_not_join_another_app() {
    let directory = tempfile::tempdir().unwrap();
    let first = free_address();
    let start = |app: &str, flags: String| {
        let data_dir = format!("--data-dir={}", directory.path().join(app).display());
        let arguments = [app, "--listen=", &data_dir]
            .into_iter()
            .chain(flags.split(' '));
        let options = Options::parse_from(arguments).replica;
        options.start(app, Config::default(), |builder| builder.start(|| Noop))
    };
    let (replica, ..) = start("jobs", format!("--members=1={first}")).unwrap();
    let join = format!("--id=2 --join={first} --peer-address={}", free_address());
    let error = start("logs", join).err().expect("join should be rejected");
    assert!(error.to_string().contains("different token"), "{error}");
    assert_eq!(replica.status().members.len(), 1);
}

#[test]
fn data_directory_of_another_app_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = format!("--data-dir={}/1", directory.path().display());
    let members = format!("--members=1={}", free_address());
    let options = Options::parse_from(["app", "--listen=", &data_dir, &members]).replica;
    let start = |app| options.start(app, Config::default(), |builder| builder.start(|| Noop));
    start("jobs-2").unwrap().0.stop().wait().unwrap();
    for other in ["logs-2", "jobs-3"] {
        let error = start(other).err().expect("start should be rejected");
        assert!(error.to_string().contains("format `jobs-2`"), "{error}");
    }
    start("jobs-2").unwrap().0.stop().wait().unwrap();
}
