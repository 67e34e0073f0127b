//! Tests the real log thread, which the simulator does not run, by pausing each write.

use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use littleraft::Replica;
use littleraft::config::{Config, Timing};
use littleraft::error::StorageError;
use littleraft::request::ProposeOptions;
use littleraft::status::{State, Status};
use littleraft::storage::{
    Identity, LogReader, MemoryStorage, Opened, SnapshotFiles, Space, Storage, Write,
};
use littleraft::transport::MemoryCluster;
use littleraft_sim::Histogram;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A write that continues when this value is dropped.
struct PausedWrite {
    first_index: u64,
    _resume: Sender<()>,
}

/// Pauses each write of entries once `observer` is set.
#[derive(Clone, Default)]
struct PausingStorage {
    storage: MemoryStorage,
    observer: Arc<OnceLock<Sender<PausedWrite>>>,
}

impl Storage for PausingStorage {
    fn open(&mut self, new: &Identity) -> Result<Opened, StorageError> {
        Storage::open(&mut self.storage, new)
    }

    fn set_identity(&mut self, identity: &Identity) -> Result<(), StorageError> {
        self.storage.set_identity(identity)
    }

    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
        let first = writes.iter().find_map(|write| write.entries.first());
        if let (Some(observer), Some(entry)) = (self.observer.get(), first) {
            let (_resume, resumed) = channel();
            let first_index = entry.position.index;
            // After the end of the test, the error contains the write, and dropping it resumes it.
            drop(observer.send(PausedWrite {
                first_index,
                _resume,
            }));
            resumed.recv().expect_err("nothing should be sent");
        }
        self.storage.append(writes)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        self.storage.reader()
    }

    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        self.storage.snapshots()
    }
}

fn poll_status(replica: &Replica<Histogram>, condition: impl Fn(&Status) -> bool) -> Status {
    let started_at = Instant::now();
    loop {
        let status = replica.status();
        if condition(&status) {
            return status;
        }
        assert!(started_at.elapsed() < TIMEOUT, "timed out: {status:?}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Uses a follower, because a leader holds back proposals while it is writing.
#[test]
fn entries_are_not_durable_before_their_write_returns() {
    let hub = MemoryCluster::new();
    let storages = [(); 3].map(|()| PausingStorage::default());
    let replicas = [1, 2, 3].map(|id| {
        let mut config = Config::default();
        config.timeout = TIMEOUT;
        Replica::builder(id)
            .members([(1, "1"), (2, "2"), (3, "3")])
            .storage(storages[id as usize - 1].clone())
            .cluster(hub.link(id))
            .config(config)
            .start(Histogram::default)
            .expect("replica should start")
    });
    let timing = Timing {
        election: TIMEOUT,
        ..Timing::default()
    };
    replicas[0]
        .set_timing(timing)
        .wait()
        .expect("timing should be valid");
    let status = poll_status(&replicas[0], |status| status.leader.is_some());
    let at = usize::from(status.state == State::Leader);
    let (follower, other) = (&replicas[at], &replicas[2]);
    let replicate = || {
        let proposal = other.propose_with(vec![0].into(), ProposeOptions::new());
        let index = proposal.wait().expect("proposal should succeed").index;
        poll_status(follower, |status| status.last_index >= index)
    };
    // Wait for an acknowledgment, after which the leader sends entries without waiting for replies.
    let last = replicate().last_index;
    poll_status(follower, |status| status.durable >= last);

    let (observer, writes) = channel();
    storages[at].observer.get_or_init(|| observer);
    replicate();
    for _ in 0..5 {
        let paused = writes.recv_timeout(TIMEOUT).expect("follower should write");
        // The next batch consists of these two writes. Once the follower has received them, it has
        // also handled all earlier reports from its log thread.
        replicate();
        assert!(replicate().durable < paused.first_index);
    }
}
