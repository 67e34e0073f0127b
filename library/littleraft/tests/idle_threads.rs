//! Counts the threads of idle replicas. The test has its own binary, because it counts all threads
//! of the process.
#![cfg(target_os = "linux")]
#![allow(missing_docs)]

mod common;

use littleraft::Replica;
use tempfile::TempDir;

use common::{Journal, members, stop, timing, until, until_some, wait};

fn threads() -> usize {
    let tasks = std::fs::read_dir("/proc/self/task");
    tasks.expect("procfs should be mounted").count()
}

#[test]
fn idle_replica_of_three_has_twelve_threads() {
    let dir = TempDir::new().unwrap();
    let members = members(3);
    let before = threads();
    let start = |id: u64| {
        Replica::builder(id)
            .members(members.clone())
            .data_dir(dir.path().join(id.to_string()))
            .timing(timing())
            .start(Journal::default)
            .expect("replica should start")
    };
    let replicas = [1, 2, 3].map(start);
    for replica in &replicas {
        until_some("a commit", || wait(replica.propose("x".into())).ok());
    }
    until("idle replicas", || threads() == before + 3 * 12);
    stop(replicas);
    until("the end of all threads", || threads() == before);
}
