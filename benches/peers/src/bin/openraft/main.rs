//! One replica of a counter on openraft and raft-log. Its snapshots are empty, and only let it
//! purge its log.
//!
//! It runs on one thread, because tokio's multi-threaded runtime is up to 16 times slower here.

mod counter;
mod log;
mod network;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use clap::Parser;
use littleraft_peers::{Arguments, Client, Outcome, serve};
use openraft::{Config, Raft, SnapshotPolicy};
use serde::{Deserialize, Serialize};

use self::counter::Counter;
use self::log::Log;
use self::network::Network;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command(#[serde(with = "serde_bytes")] Vec<u8>);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("command")
    }
}

openraft::declare_raft_types!(pub Types: D = Command, R = u64, Node = ());

#[derive(Clone)]
struct Node(Raft<Types, Counter>);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let Arguments { id, dir, addresses } = Arguments::parse();
    let config = Config {
        election_timeout_min: 1000,
        election_timeout_max: 2000,
        heartbeat_interval: 200,
        max_payload_entries: 1024,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(10_000),
        // The driver cannot send a snapshot to a lagging follower.
        max_in_snapshot_log_to_keep: 10_000,
        ..Config::default()
    };
    let config = Arc::new(config.validate()?);
    let address = addresses[id as usize - 1].clone();
    let raft = Raft::new(id, config, Network(addresses), Log::open(&dir)?, Counter::default());
    let node = Node(raft.await?);
    network::listen(&address, node.clone()).await?;
    if id == 1 {
        node.0.initialize(BTreeSet::from([1, 2, 3])).await?;
    }
    serve(node).await
}

impl Client for Node {
    fn is_leader(&self) -> bool {
        self.0.is_leader()
    }

    async fn write(&self, command: Vec<u8>) -> bool {
        self.0.client_write(Command(command)).await.is_ok()
    }
}
