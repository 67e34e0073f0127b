//! A custom `Cluster` that sends messages as UDP datagrams, and drops every tenth on purpose.
//!
//! It omits the optional `Cluster::request`, which joining and repair need.
mod common;

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{error, io};

use common::Counter;
use littleraft::cluster::{Codec, Inbox, Message};
use littleraft::storage::MemoryStorage;
use littleraft::{Cluster, Replica};

struct Udp {
    socket: UdpSocket,
    sent: AtomicU64,
    closed: Arc<AtomicBool>,
    receiver: Option<JoinHandle<()>>,
}

impl Cluster for Udp {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let (socket, closed) = (self.socket.try_clone()?, self.closed.clone());
        socket.set_read_timeout(Some(Duration::from_millis(100)))?;
        self.receiver = Some(thread::spawn(move || {
            let mut buffer = vec![0; 65_536];
            while !closed.load(Ordering::Relaxed) {
                // Timeouts and malformed datagrams are ignored.
                let Ok(length) = socket.recv(&mut buffer) else {
                    continue;
                };
                if let Ok(message) = Message::from_bytes(buffer[..length].to_vec().into()) {
                    inbox.deliver(message);
                }
            }
        }));
        Ok(())
    }

    fn send(&self, address: &str, message: Box<Message>) {
        let is_dropped = self.sent.fetch_add(1, Ordering::Relaxed) % 10 == 9;
        if !is_dropped {
            // A failed send is just another lost message, which the library retransmits.
            let _ = self.socket.send_to(&message.to_bytes(), address);
        }
    }

    fn max_message_bytes(&self) -> usize {
        60_000
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        self.closed.store(true, Ordering::Relaxed);
        if let Some(receiver) = self.receiver.take() {
            receiver.join().expect("receiver thread should not panic");
        }
    }
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let bind = || UdpSocket::bind("127.0.0.1:0");
    let sockets = [bind()?, bind()?, bind()?];
    let mut members = Vec::new();
    for (id, socket) in (1..).zip(&sockets) {
        members.push((id, socket.local_addr()?.to_string()));
    }
    let mut replicas = Vec::new();
    for (id, socket) in (1..).zip(sockets) {
        let udp = Udp {
            socket,
            sent: AtomicU64::new(0),
            closed: Arc::default(),
            receiver: None,
        };
        let replica = Replica::builder(id)
            .members(members.clone())
            .storage(MemoryStorage::new())
            .cluster(udp)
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
