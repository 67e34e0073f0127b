//! A replica that a test starts must not end the test's process: the tests that still run would count as passed.

#[path = "common/address.rs"]
mod address;

use std::process::Command;
use std::time::Duration;
use std::{env, io, thread};

use apps_group::ReplicaOptions;
use clap::Parser;
use little_raft::Context;
use little_raft::raw::{Bytes, Encoding, InMemory, RawStateMachine};

/// With this variable, the test is the inner one. Its value is the data directory.
const INNER: &str = "APPS_GROUP_INNER_TEST";

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    replica: ReplicaOptions,
}

struct Nothing;

impl RawStateMachine for Nothing {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<()> {
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }
}

fn stop_a_replica_and_fail(directory: &str) {
    let members = format!("--members=1={}", address::free_address());
    let options = Options::parse_from(["app", "--listen=", &members, "--data-dir", directory]);
    let (replica, _) = options.replica.start("test", Nothing).expect("it starts");
    let _ = replica.stop().wait();
    // A thread that ends the process would do it now.
    thread::sleep(Duration::from_millis(300));
    panic!("the failure after the stop");
}

#[test]
fn a_test_can_fail_after_its_replica_has_stopped() {
    if let Ok(directory) = env::var(INNER) {
        return stop_a_replica_and_fail(&directory);
    }
    let directory = tempfile::tempdir().expect("a directory");
    let mut inner = Command::new(env::current_exe().expect("it has a path"));
    let ended = inner
        .env(INNER, directory.path())
        .arg("--nocapture")
        .output();
    let ended = ended.expect("it starts");
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(said.contains("the failure after the stop"), "{said}");
    assert!(!ended.status.success());
}
