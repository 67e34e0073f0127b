//! Replicas of counters on raft-rs and raft-engine, the stack of TiKV.
//!
//! One thread steps all nodes and applies the entries, and another one writes their shared log.
//! There are no snapshots and no backpressure, so this is an upper bound for a real service.

mod log;
mod network;
mod node;
mod nodes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;
use std::{process, thread};

use clap::Parser;
use littleraft_peers::groups::{self, load, measured_period};
use littleraft_peers::{Arguments, Client, Outcome, serve};
use raft::prelude::Message;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use self::network::Outbox;
use self::nodes::Nodes;

#[derive(Parser)]
enum Mode {
    /// Runs one group, for `compare`.
    Single(Arguments),
    /// Runs many groups, for `compare-groups`.
    Groups {
        /// The time that is added to each sync.
        sync_delay_millis: u64,
        groups: usize,
        #[command(flatten)]
        host: Arguments,
    },
}

/// An input of the Raft thread. Each part names its group.
enum Event {
    Messages(Vec<(usize, Message)>),
    Propose(usize, Vec<u8>, oneshot::Sender<()>),
    /// The `Ready` with each of these numbers is durable.
    Persisted(Vec<(usize, u64)>),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    match Mode::parse() {
        Mode::Single(host) => serve(start(host, 1, Duration::ZERO)?.remove(0)).await,
        Mode::Groups { sync_delay_millis, groups, host } => {
            serve_groups(&start(host, groups, Duration::from_millis(sync_delay_millis))?).await
        }
    }
}

fn start(host: Arguments, groups: usize, sync_delay: Duration) -> Outcome<Vec<Handle>> {
    let Arguments { id, dir, addresses } = host;
    let (events, received) = channel();
    let (writes, queued) = channel();
    network::listen(&addresses[id as usize - 1], events.clone())?;
    let outbox = Outbox::new(addresses);
    let handle = |group| Handle { group, events: events.clone(), is_leader: Arc::default() };
    let handles: Vec<_> = (0..groups).map(handle).collect();
    let nodes = Nodes::new(id, &handles, writes, outbox.clone())?;
    spawn(move || log::write(&dir, sync_delay, queued, events, outbox));
    spawn(move || nodes.run(received));
    Ok(handles)
}

async fn serve_groups(handles: &[Handle]) -> Outcome {
    groups::serve(async |name, numbers| match (name, numbers) {
        // The driver forwards no command, so `compare-groups` only waits for the leaders.
        ("write", []) => Ok(Value::Null),
        ("leaders", []) => Ok((0..handles.len()).filter(|at| handles[*at].is_leader()).collect()),
        ("load", [millis, targets @ ..]) => {
            let clients = targets.iter().map(|group| handles[*group as usize].clone());
            Ok(json!(load(clients.collect(), measured_period(*millis)).await))
        }
        _ => Err(format!("invalid request: {name} {numbers:?}").into()),
    })
    .await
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
    group: usize,
    events: Sender<Event>,
    is_leader: Arc<AtomicBool>,
}

impl Client for Handle {
    fn is_leader(&self) -> bool {
        self.is_leader.load(Relaxed)
    }

    async fn write(&self, command: Vec<u8>) -> bool {
        let (caller, response) = oneshot::channel();
        let sent = self.events.send(Event::Propose(self.group, command, caller));
        sent.is_ok() && response.await.is_ok()
    }
}
