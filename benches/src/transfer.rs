//! A snapshot transfer between two replicas in one process, over a link with a long round trip.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use littleraft::disk::MemoryDisk;
use littleraft::status::Event;
use littleraft::transport::{Cluster, Inbox, MemoryCluster, Message};
use littleraft::{Context, Replica, StateMachine};

const ONE_WAY: Duration = Duration::from_millis(75);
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
            .cluster(Delayed { link: Arc::new(hub.link(id)), queue: None })
            .import()
            .observer(move |event| {
                if let Event::SendingSnapshot(..) | Event::SnapshotReceived(..) = event {
                    let is_end = matches!(event, Event::SnapshotReceived(..));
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

struct Delayed<C> {
    link: Arc<C>,
    queue: Option<mpsc::Sender<(Instant, String, Box<Message>)>>,
}

impl<C: Cluster> Cluster for Delayed<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        Arc::get_mut(&mut self.link).expect("link should not be shared yet").start(inbox)?;
        let (queue, messages) = mpsc::channel();
        self.queue = Some(queue);
        let link = self.link.clone();
        thread::spawn(move || {
            for (sent_at, address, message) in messages {
                thread::sleep(ONE_WAY.saturating_sub(sent_at.elapsed()));
                link.send(&address, message);
            }
        });
        Ok(())
    }

    fn send(&self, address: &str, message: Box<Message>) {
        let queue = self.queue.as_ref().expect("link should have started");
        queue.send((Instant::now(), address.into(), message)).expect("thread should be running");
    }

    fn max_message_bytes(&self) -> usize {
        self.link.max_message_bytes()
    }
}
