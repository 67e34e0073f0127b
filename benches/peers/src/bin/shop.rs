//! One replica of a typed state machine, whose clients are tasks of tokio's multi-threaded runtime.
//! `../../compare` describes the protocol, but each command is the same order.

use clap::Parser;
use littleraft::Replica;
use littleraft::status::State;
use littleraft_benches::{Command, Shop};
use littleraft_peers::{Arguments, Client, Outcome, serve};

#[tokio::main]
async fn main() -> Outcome {
    let Arguments { id, dir, addresses } = Arguments::parse();
    let builder = Replica::builder(id).members((1u64..).zip(addresses)).allow_unauthenticated();
    serve(Node(builder.data_dir(dir).start(Shop::default)?)).await
}

#[derive(Clone)]
struct Node(Replica<Shop>);

impl Client for Node {
    fn is_leader(&self) -> bool {
        self.0.status().state == State::Leader
    }

    async fn write(&self, _: Vec<u8>) -> bool {
        self.0.propose(Command::order(3)).await.is_ok()
    }
}
