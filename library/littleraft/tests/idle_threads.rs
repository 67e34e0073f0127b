//! Counts the threads of idle replicas. The test has its own binary, because it counts all threads
//! of the process.
#![cfg(target_os = "linux")]
#![allow(missing_docs)]

mod common;

use std::time::Duration;

use common::{Dir, Journal, members, outcome, stop, timing, until};
use littleraft::Replica;

fn threads() -> usize {
    let tasks = std::fs::read_dir("/proc/self/task");
    tasks.expect("procfs should be mounted").count()
}

#[test]
fn idle_replica_of_three_has_twelve_threads() {
    let (dir, members) = (Dir::new("idle-threads"), members(3));
    let before = threads();
    let start = |id: u64| {
        Replica::builder(id)
            .members(members.clone())
            .data_dir(dir.0.join(id.to_string()))
            .timing(timing())
            .bootstrap(|bootstrap| bootstrap.wait_for_all = true)
            .options(|options| options.timeout = Duration::from_secs(2))
            .start(Journal::default)
            .expect("replica should start")
    };
    // While they wait for the third member, the others probe each other.
    let [first, second] = [1, 2].map(start);
    outcome(first.read(|_| ())).expect_err("cluster should have no leader");
    let replicas = [first, second, start(3)];
    for replica in &replicas {
        until("a commit", || outcome(replica.propose("x".into())).ok());
    }
    until("idle replicas", || {
        (threads() == before + 3 * 12).then_some(())
    });
    stop(replicas);
    until("the end of all threads", || {
        (threads() == before).then_some(())
    });
}
