//! A custom `Cluster` that sends messages as UDP datagrams, and drops 10% of them on purpose. It
//! does not authenticate its peers, so it runs only on loopback.
mod common;

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;
use std::{error, io, thread};

use common::Counter;
use littleraft::disk::MemoryDisk;
use littleraft::transport::{Inbox, Message};
use littleraft::{Cluster, Replica};

struct Udp {
    socket: Arc<UdpSocket>,
}

impl Cluster for Udp {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        if !self.socket.local_addr()?.ip().is_loopback() {
            return Err(io::Error::other("this transport is open to anyone, so use 127.0.0.1"));
        }
        let timeout = Duration::from_millis(100);
        self.socket.set_read_timeout(Some(timeout))?;
        let socket = Arc::downgrade(&self.socket);
        thread::spawn(move || {
            let mut buffer = vec![0; 65_536];
            // The thread ends, and releases the port, shortly after the transport is dropped.
            while let Some(socket) = socket.upgrade() {
                // Timeouts and malformed datagrams are ignored.
                let length = socket.recv(&mut buffer).unwrap_or(0);
                if let Ok(message) = Message::from_bytes(buffer[..length].to_vec().into()) {
                    inbox.deliver(message);
                }
            }
        });
        Ok(())
    }

    fn send(&self, address: &str, message: Message) {
        let is_dropped = fastrand::u8(..10) == 0;
        if !is_dropped {
            // A failed send is just another lost message, which the library retransmits.
            let _ = self.socket.send_to(&message.to_bytes(), address);
        }
    }

    fn max_message_bytes(&self) -> usize {
        60_000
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
        let udp = Udp { socket: socket.into() };
        let replica = Replica::builder(id)
            .members(members.clone())
            .disk(MemoryDisk::new())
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
