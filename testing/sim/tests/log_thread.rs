//! Tests the log worker on a real thread, by pausing each write.

use std::cell::RefCell;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use littleraft::Replica;
use littleraft::config::{Config, Timing};
use littleraft::request::ProposeOptions;
use littleraft::status::{State, Status};
use littleraft::transport::MemoryCluster;
use littleraft_sim::Histogram;
use littleraft_test_support::{FaultyDisk, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The start of each command, which is followed by one byte with its number.
const PREFIX: &[u8] = b"numbered command ";

/// A write that continues when this value is dropped.
struct PausedWrite {
    /// The number of the first command in the write.
    first_command: usize,
    _resume: Sender<()>,
}

/// Pauses each later write that contains a command.
fn pause_writes(disk: &FaultyDisk) -> Receiver<PausedWrite> {
    let (observer, writes) = channel();
    disk.before_append(move |bytes| {
        let mut windows = bytes.windows(PREFIX.len() + 1);
        if let Some(&[number]) = windows.find_map(|window| window.strip_prefix(PREFIX)) {
            let (_resume, resumed) = channel();
            // After the end of the test, the error contains the write, and dropping it resumes it.
            drop(observer.send(PausedWrite { first_command: number.into(), _resume }));
            resumed.recv().expect_err("nothing should be sent");
        }
        Ok(())
    });
    writes
}

fn await_status(replica: &Replica<Histogram>, condition: impl Fn(&Status) -> bool) -> Status {
    eventually(|| match replica.status() {
        status if condition(&status) => Ok(status),
        status => Err(format!("unexpected status: {status:?}")),
    })
}

/// Uses a follower, because a leader holds back proposals while it is writing.
#[test]
fn entries_are_not_durable_before_their_write_returns() {
    let hub = MemoryCluster::new();
    let disks: [FaultyDisk; 3] = std::array::from_fn(|_| FaultyDisk::in_memory());
    let replicas = [1, 2, 3].map(|id| {
        let mut config = Config::default();
        config.timeout = TIMEOUT;
        Replica::builder(id)
            .members([(1, "1"), (2, "2"), (3, "3")])
            .disk(disks[id as usize - 1].clone())
            .cluster(hub.link(id))
            .config(config)
            .start(Histogram::default)
            .expect("replica should start")
    });
    let timing = Timing { election: TIMEOUT, ..Timing::default() };
    replicas[0].set_timing(timing).wait().expect("timing should be valid");
    let status = await_status(&replicas[0], |status| status.leader.is_some());
    let at = usize::from(status.state == State::Leader);
    let follower = &replicas[at];
    let other = &replicas[2];
    let indices = RefCell::new(Vec::new());
    let replicate = || {
        let command = [PREFIX, &[indices.borrow().len() as u8]].concat();
        let proposal = other.propose_with(command.into(), ProposeOptions::new());
        let index = proposal.wait().expect("proposal should succeed").index;
        indices.borrow_mut().push(index);
        await_status(follower, |status| status.last_index >= index)
    };
    // Wait for an acknowledgment, after which the leader sends entries without waiting for replies.
    let last = replicate().last_index;
    await_status(follower, |status| status.durable >= last);

    let writes = pause_writes(&disks[at]);
    replicate();
    for _ in 0..5 {
        let paused = writes.recv_timeout(TIMEOUT).expect("follower should write");
        let first_index = indices.borrow()[paused.first_command];
        // The next batch consists of these two writes. Once the follower has received them, it has
        // also handled all earlier reports from its log thread.
        replicate();
        assert!(replicate().durable < first_index);
    }
}
