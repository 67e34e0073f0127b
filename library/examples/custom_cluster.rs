//! A custom `Cluster` that sends messages as UDP datagrams, and drops every tenth on purpose.
mod common;

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::{error, io, thread};

use common::Counter;
use little_raft::Codec;
use little_raft::builtin::MemoryStorage;
use little_raft::cluster::{Inbox, Message};
use little_raft::{Cluster, Entry, Replica, ReplicaId, StateMachine};

/// The socket, where the peers are, and how many packets were sent.
struct Udp(UdpSocket, BTreeMap<ReplicaId, SocketAddr>, u64);

impl Cluster for Udp {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let socket = self.0.try_clone()?;
        thread::spawn(move || {
            let mut datagram = vec![0; 65_536];
            while let Ok(bytes) = socket.recv(&mut datagram) {
                // Anybody can send us a datagram: what is no message is dropped.
                let datagram = datagram[..bytes].to_vec();
                let _ = Message::from_bytes(datagram.into()).map(|message| inbox.deliver(message));
            }
        });
        Ok(())
    }

    fn send(&mut self, to: ReplicaId, message: Box<Message>) {
        let Udp(socket, peers, sent) = self;
        *sent += 1;
        if let (Some(peer), false) = (peers.get(&to), *sent % 10 == 0) {
            // A full socket buffer loses the datagram, too: the library sends it again.
            let _ = socket.send_to(&message.to_bytes(), peer);
        }
    }

    fn max_message_bytes(&self) -> usize {
        60_000
    }
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let bind = || UdpSocket::bind("127.0.0.1:0");
    let sockets = [bind()?, bind()?, bind()?];
    let mut peers = BTreeMap::new();
    for (id, socket) in (1..).map(ReplicaId).zip(&sockets) {
        peers.insert(id, socket.local_addr()?);
    }
    let mut replicas = Vec::new();
    for (&id, socket) in peers.keys().zip(sockets) {
        let replica = Replica::builder(id)
            .members(peers.iter().map(|(id, address)| (*id, address.to_string())))
            .storage(MemoryStorage::new())
            .cluster(Udp(socket, peers.clone(), 0))
            .start(Counter::default)?;
        replicas.push(replica);
    }
    for _ in 0..100 {
        replicas[0].propose(1).wait()?;
    }
    let total = replicas[1].read(|counter| counter.0).wait()?;
    println!("total with 10% packet loss: {total}");
    Ok(())
}
