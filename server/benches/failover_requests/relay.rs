//! TCP relays in front of the peer ports, which can silently partition one member in both
//! directions.
//!
//! A relay identifies the connecting process through `/proc`, so it is independent of the peer
//! protocol and needs no privileges.

use std::path::Path;
use std::{fs, io};

use littleraft_launcher::Addresses;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};

/// The relays of one cluster. They stop when this value is dropped.
#[derive(Default)]
pub struct Relays {
    /// The ID of the partitioned process.
    partitioned: watch::Sender<Option<u32>>,
    listeners: JoinSet<()>,
}

impl Relays {
    /// Adds a relay in front of the process `acceptor`. The relay forwards connections from the
    /// processes in `members`.
    pub async fn add(&mut self, addresses: Addresses, acceptor: u32, members: [u32; 3]) {
        let listener = TcpListener::bind(addresses.advertised).await;
        let listener = listener.expect("port should be free");
        let relay =
            Relay { addresses, acceptor, pids: members, partitioned: self.partitioned.subscribe() };
        self.listeners.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.expect("failed to accept a connection");
                // The result is ignored, because both peers detect a failed connection themselves.
                tokio::spawn(relay.clone().serve(stream));
            }
        });
    }

    /// Holds back all traffic to and from `process`, or ends the partition if `process` is `None`.
    /// When the partition ends, the held data is delivered in order, as it would be with TCP.
    pub fn partition(&self, process: Option<u32>) {
        self.partitioned.send_replace(process);
    }
}

#[derive(Clone)]
struct Relay {
    addresses: Addresses,
    acceptor: u32,
    pids: [u32; 3],
    partitioned: watch::Receiver<Option<u32>>,
}

impl Relay {
    async fn serve(self, mut incoming: TcpStream) -> io::Result<()> {
        let ports = (incoming.peer_addr()?.port(), incoming.local_addr()?.port());
        let dialer = spawn_blocking(move || owner(ports, self.pids)).await?;
        let dialer = dialer.ok_or(io::ErrorKind::NotConnected)?;
        self.wait_until_open(dialer).await?;
        let mut upstream = TcpStream::connect(self.addresses.peer).await?;
        incoming.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let (from_dialer, to_dialer) = incoming.split();
        let (from_acceptor, to_acceptor) = upstream.split();
        tokio::select! {
            ended = self.forward(dialer, from_dialer, to_acceptor) => ended,
            ended = self.forward(dialer, from_acceptor, to_dialer) => ended,
        }
    }

    /// Forwards one direction of a connection. During a partition, the end of the stream is held
    /// back too.
    async fn forward(
        &self,
        dialer: u32,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let read = from.read(&mut buffer).await;
            self.wait_until_open(dialer).await?;
            match read? {
                0 => return Ok(()),
                bytes => to.write_all(&buffer[..bytes]).await?,
            }
        }
    }

    /// Waits until neither the dialer nor the acceptor is partitioned.
    async fn wait_until_open(&self, dialer: u32) -> io::Result<()> {
        let is_open =
            |process: &Option<u32>| *process != Some(dialer) && *process != Some(self.acceptor);
        let mut partitioned = self.partitioned.clone();
        let opened = partitioned.wait_for(is_open).await;
        opened.map(drop).map_err(io::Error::other)
    }
}

/// Returns the process that owns the socket with these local and remote ports, or `None` if it is
/// already closed.
fn owner((local, remote): (u16, u16), processes: [u32; 3]) -> Option<u32> {
    let local = format!(":{local:04X}");
    let remote = format!(":{remote:04X}");
    let sockets = fs::read_to_string("/proc/net/tcp").expect("/proc/net/tcp should be readable");
    let socket = sockets.lines().find_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let is_match = columns[1].ends_with(&local) && columns[2].ends_with(&remote);
        is_match.then(|| format!("socket:[{}]", columns[9]))
    })?;
    processes.into_iter().find(|process| {
        let files = fs::read_dir(format!("/proc/{process}/fd"));
        let mut files = files.into_iter().flatten().flatten();
        files
            .any(|file| fs::read_link(file.path()).is_ok_and(|target| target == Path::new(&socket)))
    })
}
