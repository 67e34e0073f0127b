//! A state machine that aborts its process. The test has its own binary, because a child process
//! briefly inherits the file locks of concurrent tests.

use std::path::Path;
use std::time::Duration;
use std::{env, fs, process};

use little_raft::cluster::MemoryCluster;
use little_raft::error::StopReason;
use little_raft::{Context, Replica, StateMachine};
use little_raft_tools::skip::skip_entry;

const TIMEOUT: Duration = Duration::from_secs(60);
const CHILD_DIR: &str = "ABORT_TEST_DIR";

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = Option<u64>;
    type Response = ();

    fn apply(&mut self, amount: Option<u64>, _: &Context) {
        self.0 += amount.unwrap_or_else(|| process::abort());
    }
}

fn start(dir: &Path) -> Replica<Counter> {
    Replica::builder(1)
        .members([(1, "one")])
        .data_dir(dir)
        .cluster(MemoryCluster::new().link(1))
        .options(|options| options.timeout = TIMEOUT)
        .start(Counter::default)
        .unwrap()
}

#[test]
fn traced_abort_can_be_skipped() {
    if let Some(dir) = env::var_os(CHILD_DIR) {
        let replica = start(dir.as_ref());
        if replica.read(|counter| counter.0).wait() == Ok(0) {
            replica.propose(Some(7)).wait().unwrap();
            replica.propose(None).wait().unwrap();
        }
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut child = process::Command::new(env::current_exe().unwrap());
    child.env(CHILD_DIR, dir.path()).current_dir(&dir);
    assert!(!child.output().unwrap().status.success());
    fs::write(dir.path().join("trace-apply"), "").unwrap();
    assert!(!child.output().unwrap().status.success());

    let replica = start(dir.path());
    let stopped = replica.status_when(|_| false).wait_timeout(TIMEOUT);
    let Ok(Err(StopReason::Command { entry, .. })) = stopped else {
        panic!("the replica should name the entry")
    };
    replica.stop().wait().unwrap_err();
    skip_entry(&dir, entry).unwrap();
    assert_eq!(start(dir.path()).read(|counter| counter.0).wait(), Ok(7));
}
