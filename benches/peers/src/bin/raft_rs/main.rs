//! One replica of a counter on raft-rs and raft-engine, the stack of TiKV.
//!
//! One thread steps the node and applies the entries, and another one writes the log. There are no
//! snapshots and no backpressure, so this is an upper bound for a real service.

mod log;
mod network;
mod node;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::{process, thread};

use clap::Parser;
use littleraft_peers::{Arguments, Client, Outcome, serve};
use raft::prelude::Message;
use tokio::sync::oneshot;

use self::network::Outbox;
use self::node::Node;

/// An input of the Raft thread.
enum Event {
    Messages(Vec<Message>),
    Propose(Vec<u8>, oneshot::Sender<()>),
    /// The `Ready` with this number is durable.
    Persisted(u64),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let Arguments { id, dir, addresses } = Arguments::parse();
    let (events, received) = channel();
    let (writes, queued) = channel();
    network::listen(&addresses[id as usize - 1], events.clone())?;
    let outbox = Outbox::new(addresses);
    let handle = Handle { events: events.clone(), is_leader: Arc::default() };
    let node = Node::new(id, writes, outbox.clone(), handle.is_leader.clone())?;
    spawn(move || log::write(&dir, queued, events, outbox));
    spawn(move || node.run(received));
    serve(handle).await
}

fn spawn(work: impl FnOnce() -> Outcome + Send + 'static) {
    thread::spawn(|| {
        if let Err(error) = work() {
            eprintln!("{error}");
            process::exit(1);
        }
    });
}

#[derive(Clone)]
struct Handle {
    events: Sender<Event>,
    is_leader: Arc<AtomicBool>,
}

impl Client for Handle {
    fn is_leader(&self) -> bool {
        self.is_leader.load(Relaxed)
    }

    async fn write(&self, command: Vec<u8>) -> bool {
        let (caller, response) = oneshot::channel();
        self.events.send(Event::Propose(command, caller)).is_ok() && response.await.is_ok()
    }
}
