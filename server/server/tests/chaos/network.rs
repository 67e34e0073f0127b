//! The simulated network between the servers.
//!
//! A proxy runs in front of each peer port and identifies the connecting server from its handshake.
//! The test can therefore control each direction of each link separately, without special
//! privileges.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::link::{Flow, Link, LinkWatch, Links};
use crate::random::Random;

/// The maximum number of chunks in flight in one direction. Like a TCP window, this limit provides
/// backpressure.
const CHUNKS_MAX: usize = 64;
const CHUNK_BYTES_MAX: usize = 16 << 10;

pub struct Network {
    links: Arc<watch::Sender<Links>>,
    random: Random,
}

impl Network {
    pub fn new(random: Random) -> Self {
        Self {
            links: Arc::default(),
            random,
        }
    }

    /// Starts a proxy for port `private` and returns the port on which it listens.
    pub fn lead(&mut self, private: u16) -> io::Result<u16> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port should be free");
        let public = listener.local_addr()?.port();
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let (links, mut random) = (self.links.subscribe(), self.random.branch());
        let target = SocketAddr::from(([127, 0, 0, 1], private));
        tokio::spawn(async move {
            loop {
                let Ok((dialer, _)) = listener.accept().await else {
                    continue;
                };
                // The result is ignored, because both servers detect a failed connection on their
                // own.
                tokio::spawn(relay(dialer, target, links.clone(), random.branch()));
            }
        });
        Ok(public)
    }

    /// Changes the link between the servers with the IDs `from` and `to`.
    pub fn change(&self, from: u64, to: u64, change: impl FnOnce(&mut Link)) {
        self.links
            .send_modify(|links| links.change(from, to, change));
    }

    /// Clears all network faults.
    pub fn mend(&self) {
        self.links.send_modify(Links::mend);
    }

    /// Clears all network faults after `time`, unless the task is aborted.
    pub fn mend_after(&self, time: Duration) -> JoinHandle<()> {
        let links = Arc::clone(&self.links);
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            links.send_modify(Links::mend);
        })
    }
}

async fn relay(
    mut dialer: TcpStream,
    target: SocketAddr,
    links: watch::Receiver<Links>,
    mut random: Random,
) -> io::Result<()> {
    let greeting = Greeting::read(&mut dialer).await?;
    let acceptor = TcpStream::connect(target).await?;
    for stream in [&dialer, &acceptor] {
        stream.set_nodelay(true)?;
    }
    let there = LinkWatch::new(greeting.from, greeting.to, links.clone());
    let back = LinkWatch::new(greeting.to, greeting.from, links);
    let (dialer_greeting, to_dialer) = dialer.into_split();
    let (acceptor_greeting, to_acceptor) = acceptor.into_split();
    let asks = Flow::new(there.clone(), random.branch());
    let answers = Flow::new(back.clone(), random.branch());
    let asking = carry(
        greeting.bytes,
        dialer_greeting,
        asks,
        to_acceptor,
        there.clone(),
    );
    let answering = carry(
        Vec::new(),
        acceptor_greeting,
        answers,
        to_dialer,
        back.clone(),
    );
    tokio::select! {
        () = there.refused() => Ok(()),
        () = back.refused() => Ok(()),
        ended = asking => ended,
        ended = answering => ended,
    }
}

/// Forwards data in one direction until one end closes the connection or a fault breaks it.
async fn carry(
    first: Vec<u8>,
    mut from: OwnedReadHalf,
    mut flow: Flow,
    mut to: OwnedWriteHalf,
    mut way: LinkWatch,
) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let read = async move {
        let mut chunk = first;
        loop {
            let arrives = flow.carry(&mut chunk)?;
            if sender.send((arrives, chunk)).await.is_err() {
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
        while let Some((arrives, chunk)) = receiver.recv().await {
            sleep_until(arrives).await;
            way.opened().await;
            to.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(|((), ())| ())
}

/// The first message on a connection, as specified in `library/net/FORMAT.md`.
struct Greeting {
    bytes: Vec<u8>,
    from: u64,
    to: u64,
}

impl Greeting {
    const HEAD_BYTES: usize = 8;
    const FROM: usize = Self::HEAD_BYTES + 8;
    const TO: usize = Self::HEAD_BYTES + 32;

    async fn read(dialer: &mut TcpStream) -> io::Result<Self> {
        let mut bytes = vec![0; Self::HEAD_BYTES];
        dialer.read_exact(&mut bytes).await?;
        let rest = usize::from(u16::from_le_bytes([bytes[6], bytes[7]]));
        bytes.resize(Self::HEAD_BYTES + rest, 0);
        dialer.read_exact(&mut bytes[Self::HEAD_BYTES..]).await?;
        let id = |place: usize| {
            let id = bytes
                .get(place..place + 8)
                .ok_or(io::ErrorKind::InvalidData)?;
            let id = <[u8; 8]>::try_from(id).expect("slice should have eight bytes");
            Ok::<u64, io::Error>(u64::from_le_bytes(id))
        };
        let (from, to) = (id(Self::FROM)?, id(Self::TO)?);
        Ok(Self { bytes, from, to })
    }
}
