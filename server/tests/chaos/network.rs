//! The simulated network between the servers.
//!
//! A proxy runs in front of each peer port and identifies the connecting server from its handshake.
//! The test can therefore control each direction of each link separately, without special
//! privileges.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use crate::link::{Flow, Link, LinkWatch, Links};

/// The maximum number of chunks in flight in one direction. Like a TCP window, this limit provides
/// backpressure.
const CHUNKS_MAX: usize = 64;
const CHUNK_BYTES_MAX: usize = 16 << 10;

pub struct Network {
    links: Arc<watch::Sender<Links>>,
    servers: Arc<Servers>,
    rng: Rng,
}

impl Network {
    pub fn new(rng: Rng) -> Self {
        Self { links: Arc::default(), servers: Arc::default(), rng }
    }

    /// Starts a proxy for port `private` and returns the port on which it listens.
    pub fn start_proxy(&mut self, private: u16) -> io::Result<u16> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port should be free");
        let public = listener.local_addr()?.port();
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let links = self.links.subscribe();
        let mut rng = self.rng.fork();
        let target = SocketAddr::from(([127, 0, 0, 1], private));
        let servers = Arc::clone(&self.servers);
        servers.targets.lock().insert(public, target);
        tokio::spawn(async move {
            loop {
                let Ok((dialer, _)) = listener.accept().await else {
                    continue;
                };
                // The result is ignored, because both servers detect a failed connection on their
                // own.
                tokio::spawn(relay(dialer, public, servers.clone(), links.clone(), rng.fork()));
            }
        });
        Ok(public)
    }

    /// Changes the link between the servers whose proxies have the ports `from` and `to`.
    pub fn change(&self, from: u16, to: u16, change: impl FnOnce(&mut Link)) {
        self.links.send_modify(|links| links.change(from, to, change));
    }

    /// Clears all network faults.
    pub fn heal(&self) {
        self.links.send_modify(Links::heal);
    }

    /// Clears all network faults after `time`, unless the task is aborted.
    pub fn heal_after(&self, time: Duration) -> JoinHandle<()> {
        let links = Arc::clone(&self.links);
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            links.send_modify(Links::heal);
        })
    }
}

async fn relay(
    mut dialer: TcpStream,
    to: u16,
    servers: Arc<Servers>,
    links: watch::Receiver<Links>,
    mut rng: Rng,
) -> io::Result<()> {
    let greeting = read_handshake(&mut dialer).await?;
    let from = servers.identify(&greeting).await?;
    let target = servers.targets.lock()[&to];
    let acceptor = TcpStream::connect(target).await?;
    for stream in [&dialer, &acceptor] {
        stream.set_nodelay(true)?;
    }
    let outbound = LinkWatch::new(from, to, links.clone());
    let inbound = LinkWatch::new(to, from, links);
    let (from_dialer, to_dialer) = dialer.into_split();
    let (from_acceptor, to_acceptor) = acceptor.into_split();
    let requests = Flow::new(outbound.clone(), rng.fork());
    let responses = Flow::new(inbound.clone(), rng.fork());
    let sending = forward(greeting, from_dialer, requests, to_acceptor, outbound.clone());
    let receiving = forward(Vec::new(), from_acceptor, responses, to_dialer, inbound.clone());
    tokio::select! {
        () = outbound.closed() => Ok(()),
        () = inbound.closed() => Ok(()),
        ended = sending => ended,
        ended = receiving => ended,
    }
}

/// Forwards data in one direction until one end closes the connection or a fault breaks it.
async fn forward(
    first: Vec<u8>,
    mut from: OwnedReadHalf,
    mut flow: Flow,
    mut to: OwnedWriteHalf,
    mut watch: LinkWatch,
) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let read = async move {
        let mut chunk = first;
        loop {
            let arrives_at = flow.forward(&mut chunk)?;
            if sender.send((arrives_at, chunk)).await.is_err() {
                return Ok(());
            }
            chunk = vec![0; CHUNK_BYTES_MAX];
            let bytes = from.read(&mut chunk).await?;
            if bytes == 0 {
                // Chunks in flight are still delivered.
                return Ok(());
            }
            chunk.truncate(bytes);
        }
    };
    let write = async {
        while let Some((arrives_at, chunk)) = receiver.recv().await {
            sleep_until(arrives_at).await;
            watch.opened().await;
            to.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(|((), ())| ())
}

/// The servers, each identified by the port of its proxy.
#[derive(Default)]
struct Servers {
    targets: Mutex<BTreeMap<u16, SocketAddr>>,
    /// The server that each endpoint ID belongs to. The ID changes at every start.
    endpoints: Mutex<BTreeMap<u64, u16>>,
}

impl Servers {
    /// Returns the server that has sent `greeting`. A server sends the same endpoint ID when it
    /// accepts a connection, so an unknown ID is resolved by a handshake with each server.
    async fn identify(&self, greeting: &[u8]) -> io::Result<u16> {
        let endpoint = endpoint_at(greeting, HEAD_BYTES)?;
        let known = self.endpoints.lock().get(&endpoint).copied();
        if let Some(server) = known {
            return Ok(server);
        }
        let mut handshakes = JoinSet::new();
        for (server, target) in self.targets.lock().clone() {
            let greeting = greeting.to_vec();
            handshakes.spawn(async move {
                let mut stream = TcpStream::connect(target).await?;
                stream.write_all(&greeting).await?;
                let handshake = read_handshake(&mut stream).await?;
                io::Result::Ok((server, endpoint_at(&handshake, HEAD_BYTES + 1)?))
            });
        }
        while let Some(handshake) = handshakes.join_next().await {
            if let Some((server, _)) = handshake?.ok().filter(|(_, id)| *id == endpoint) {
                self.endpoints.lock().insert(endpoint, server);
                return Ok(server);
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }
}

/// The size of a handshake message's header, as specified in `library/net/FORMAT.md`.
const HEAD_BYTES: usize = 8;

async fn read_handshake(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; HEAD_BYTES];
    stream.read_exact(&mut bytes).await?;
    let rest = usize::from(u16::from_le_bytes([bytes[6], bytes[7]]));
    bytes.resize(HEAD_BYTES + rest, 0);
    stream.read_exact(&mut bytes[HEAD_BYTES..]).await?;
    Ok(bytes)
}

fn endpoint_at(message: &[u8], offset: usize) -> io::Result<u64> {
    let id = message.get(offset..).and_then(<[u8]>::first_chunk);
    Ok(u64::from_le_bytes(*id.ok_or(io::ErrorKind::InvalidData)?))
}
