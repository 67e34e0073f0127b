//! A cluster of three processes, which are killed and restarted between writes.
#![allow(missing_docs)]

mod common;

use std::env;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use littleraft::request::ProposeOptions;
use littleraft_test_support::Watchdog;
use tempfile::TempDir;

use common::{Journal, members, test_builder, timing, until_some, wait};

const TEST: &str = "acknowledged_writes_survive_killed_processes";
/// If this variable is set, the test runs a replica. It holds the id and all addresses.
const REPLICA: &str = "LITTLE_RAFT_TEST_REPLICA";
/// Precedes each response in the output of a replica.
const RESPONSE: &str = "response: ";

/// A replica's process, which is killed when this value is dropped.
struct Process(Child);

impl Process {
    fn start(id: usize, addresses: &[String], dir: &TempDir) -> Self {
        let child = Command::new(env::current_exe().expect("test binary should have a path"))
            .args(["--exact", TEST, "--nocapture"])
            .env(REPLICA, format!("{id} {}", addresses.join(" ")))
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        Self(child.expect("process should start"))
    }

    /// Proposes a command on this replica, and returns its response.
    fn propose(&mut self) -> usize {
        writeln!(self.0.stdin.as_mut().unwrap(), "command").unwrap();
        // The test harness prints other lines, but nothing follows a response.
        let mut lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
        let response = lines.find_map(|line| line.unwrap().split_once(RESPONSE)?.1.parse().ok());
        response.expect("proposal should succeed")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().expect("process should be killed");
        self.0.wait().expect("process should exit");
    }
}

/// Runs a replica that proposes each line of its input, until the parent process exits.
fn run_replica(settings: &str) {
    let (id, addresses) = settings.split_once(' ').expect("settings should be valid");
    let replica = test_builder(id.parse::<u64>().expect("id should be a number"))
        .members((1..).zip(addresses.split(' ')))
        .timing(timing())
        .start(Journal::default)
        .expect("replica should start");
    for command in io::stdin().lines().map_while(Result::ok) {
        let mut session = until_some("a session", || wait(replica.register_session()).ok());
        let options = ProposeOptions::new().request_id(session.next_request_id());
        let propose = || wait(replica.propose_with(command.clone().into(), options)).ok();
        println!("{RESPONSE}{}", until_some("a response", propose).response);
    }
}

#[test]
fn acknowledged_writes_survive_killed_processes() {
    if let Ok(settings) = env::var(REPLICA) {
        return run_replica(&settings);
    }
    let _watchdog = Watchdog::start();
    let dir = TempDir::new().unwrap();
    let addresses: Vec<_> = members(3).into_iter().map(|(_, address)| address).collect();
    let start = |index: usize| Some(Process::start(index + 1, &addresses, &dir));
    // The response is the number of commands, so it reveals any lost or duplicated command.
    let mut counts = 1..;
    let mut write = |process: &mut Option<Process>| {
        for count in counts.by_ref().take(20) {
            assert_eq!(process.as_mut().unwrap().propose(), count);
        }
    };

    let mut processes = [0, 1, 2].map(start);
    // Each process must have entered the cluster before another one is killed.
    processes.iter_mut().for_each(&mut write);
    for index in 0..3 {
        processes[index] = None;
        write(&mut processes[(index + 1) % 3]);
        processes[index] = start(index);
    }
    drop(processes);
    write(&mut [0, 1, 2].map(start)[0]);
}
