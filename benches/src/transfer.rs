//! A snapshot transfer between two replicas in one process, over a link with a long round trip.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use littleraft::disk::MemoryDisk;
use littleraft::status::Event;
use littleraft::transport::MemoryCluster;
use littleraft::{Context, Replica, StateMachine};

use crate::delayed::Delayed;

const ROUND_TRIP: Duration = Duration::from_millis(150);
const STATE_BYTES: usize = 48 << 20;

/// Returns the time that it takes to send 48 MiB at a round trip of 150 ms.
pub(crate) fn transfer_snapshot() -> Duration {
    let hub = MemoryCluster::new();
    let (sender, times) = mpsc::channel();
    let replicas = [(1, STATE_BYTES), (2, 0)].map(|(id, bytes)| {
        let sender = sender.clone();
        Replica::builder(id)
            .members([(1, "1"), (2, "2")])
            .disk(MemoryDisk::new())
            .cluster(Delayed::new(hub.link(id), ROUND_TRIP))
            .import()
            .observer(move |event| {
                if let Event::SendingSnapshot { .. } | Event::SnapshotReceived { .. } = event {
                    let is_end = matches!(event, Event::SnapshotReceived { .. });
                    sender.send((Instant::now(), is_end)).expect("benchmark should be running");
                }
            })
            .start(move || Blob("x".repeat(bytes)))
            .expect("replica should start")
    });
    let (start, _) = times.recv().expect("transfer should start");
    let (end, _) = times.iter().find(|(_, is_end)| *is_end).expect("transfer should end");
    for replica in replicas {
        replica.stop().wait().expect("replica should stop");
    }
    end - start
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Blob(String);

impl StateMachine for Blob {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: &Context) {}
}
