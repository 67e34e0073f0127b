//! A custom `Cluster` on the application's own single-threaded tokio runtime. A replica joins over it.
//!
//! The network is a channel per address. A real transport would post the same bytes with its HTTP or
//! gRPC client, and call `Inbox` from its handlers.
mod common;

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use common::Counter;
use little_raft::cluster::{Codec, Inbox, Message, Reply};
use little_raft::raw::Bytes;
use little_raft::storage::MemoryStorage;
use little_raft::{Cluster, Replica};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

enum Packet {
    Message(Bytes),
    Request(Bytes, oneshot::Sender<io::Result<Bytes>>),
}

struct Transport {
    /// The library calls the transport on its own threads, which are outside the runtime.
    runtime: Handle,
    network: Arc<HashMap<&'static str, mpsc::Sender<Packet>>>,
    incoming: Option<mpsc::Receiver<Packet>>,
    /// Dropping this sender stops the server task.
    stop: Option<oneshot::Sender<()>>,
}

impl Transport {
    fn post(&self, address: &str, packet: Packet) -> io::Result<()> {
        let posted = self.network.get(address).map(|peer| peer.try_send(packet));
        Ok(posted
            .and_then(Result::ok)
            .ok_or(ErrorKind::ConnectionRefused)?)
    }
}

impl Cluster for Transport {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let mut incoming = self.incoming.take().ok_or(ErrorKind::AddrInUse)?;
        let (stop, mut stopped) = oneshot::channel();
        self.stop.replace(stop);
        self.runtime.spawn(async move {
            loop {
                tokio::select! {
                    Some(packet) = incoming.recv() => handle(&inbox, packet),
                    _ = &mut stopped => break,
                }
            }
        });
        Ok(())
    }

    fn send(&self, address: &str, message: Box<Message>) {
        // The library retransmits lost messages.
        drop(self.post(address, Packet::Message(message.to_bytes())));
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration, reply: Reply) {
        let (sender, response) = oneshot::channel();
        let posted = self.post(address, Packet::Request(request, sender));
        let exchange = async move {
            posted?;
            let response = tokio::time::timeout(timeout, response).await?;
            response.map_err(io::Error::other)?
        };
        self.runtime.spawn(async move { reply(exchange.await) });
    }

    fn max_message_bytes(&self) -> usize {
        1 << 20
    }
}

fn handle(inbox: &Inbox, packet: Packet) {
    match packet {
        Packet::Message(bytes) => match Message::from_bytes(bytes) {
            Ok(message) => inbox.deliver(message),
            Err(error) => eprintln!("invalid message: {error}"),
        },
        Packet::Request(request, sender) => {
            let response = inbox.respond(request);
            tokio::spawn(async move { sender.send(response.await) });
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [(to_one, one), (to_two, two)] = [(); 2].map(|()| mpsc::channel(1024));
    let network = Arc::new(HashMap::from([("one", to_one), ("two", to_two)]));
    let builder = |id: u64, incoming| {
        let transport = Transport {
            runtime: Handle::current(),
            network: network.clone(),
            incoming: Some(incoming),
            stop: None,
        };
        Replica::builder(id)
            .storage(MemoryStorage::new())
            .cluster(transport)
    };
    let first = builder(1, one)
        .members([(1, "one")])
        .start(Counter::default)?;
    first.propose(1).await?;

    let second = builder(2, two)
        .address("two")
        .join(["one"])
        .start(Counter::default)?;
    second.started().await?;
    println!("total on the new replica: {}", second.propose(1).await?);
    Ok(())
}
