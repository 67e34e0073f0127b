//! A cluster of three processes, which are killed and restarted while a client writes.
#![allow(missing_docs)]

mod common;

use std::env;
use std::io::{self, Read};
use std::process::{Child, Command, Stdio};

use common::{Dir, Journal, TIMEOUT, Watchdog, members, outcome, timing};
use little_raft::{Client, Replica};

const TEST: &str = "acknowledged_writes_survive_killed_processes";
/// If this variable is set, the test runs a replica. It holds the id and all addresses.
const REPLICA: &str = "LITTLE_RAFT_TEST_REPLICA";

/// A replica's process, which is killed when this value is dropped.
struct Process(Child);

impl Process {
    fn start(id: usize, addresses: &[String], dir: &Dir) -> Self {
        let child = Command::new(env::current_exe().expect("test binary should have a path"))
            .args(["--exact", TEST, "--nocapture"])
            .env(REPLICA, format!("{id} {}", addresses.join(" ")))
            .current_dir(&dir.0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn();
        Self(child.expect("process should start"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().expect("process should be killed");
        self.0.wait().expect("process should exit");
    }
}

/// Runs a replica until the parent process exits.
fn run_replica(settings: &str) {
    let (id, addresses) = settings.split_once(' ').expect("settings should be valid");
    let _replica = Replica::builder(id.parse::<u64>().expect("id should be a number"))
        .members((1..).zip(addresses.split(' ')))
        .timing(timing())
        .start(Journal::default)
        .expect("replica should start");
    let _closed = io::stdin().read(&mut [0]);
}

#[test]
fn acknowledged_writes_survive_killed_processes() {
    if let Ok(settings) = env::var(REPLICA) {
        return run_replica(&settings);
    }
    let (_watchdog, dir) = (Watchdog::new(), Dir::new("processes"));
    std::fs::create_dir(&dir.0).expect("directory should be created");
    let addresses = Vec::from_iter(members(3).into_iter().map(|(_, address)| address));
    let start = |index: usize| Some(Process::start(index + 1, &addresses, &dir));
    let client = Client::<Journal>::new(&addresses).timeout(TIMEOUT);
    // The response is the number of commands, so it reveals any lost or duplicated command.
    let mut counts = 1..;
    let mut write = || {
        for count in counts.by_ref().take(20) {
            let response = outcome(client.propose("command".into()));
            assert_eq!(response.expect("proposal should succeed"), count);
        }
    };

    let mut processes = [0, 1, 2].map(start);
    write();
    for (index, process) in processes.iter_mut().enumerate() {
        *process = None;
        write();
        *process = start(index);
    }
    drop(processes);
    let _processes = [0, 1, 2].map(start);
    write();
}
