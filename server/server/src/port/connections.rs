//! Connections of clients. Their number is limited, so that the replica always has enough open files. A client that
//! doesn't complete its TLS handshake in time is disconnected.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::Extensions;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep, timeout_at};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use crate::port::anonymous::{Anonymous, Login};
use crate::port::listener::{Listener, Stream};
use crate::port::names::Names;
use crate::port::tls::{self, Handshakes};
use crate::port::unfinished::Unfinished;
use crate::port::unread::MemoryBudget;
use crate::work::Origin;

/// The most open files that macOS allows when it reports no limit.
const FILES_MAX: u64 = 10_240;
/// Time that a client has to complete its first request, and its TLS handshake before that.
pub(super) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// An anonymous client is read in portions of this size, with a pause after each. The HTTP/2 library keeps the memory for its largest
/// burst of frames, and a frame of ten bytes takes hundreds there.
const PORTION_BYTES: usize = 8 << 10;
const PORTION_PAUSE: Duration = Duration::from_millis(5);
/// Pause after a client couldn't be accepted. The system has most likely run out of something, and the port stays
/// ready.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The bytes of a client, as they come or under TLS.
pub(super) type Bytes = Either<Stream, Box<TlsStream<Stream>>>;

/// The accepted clients of one port.
pub(crate) type Clients = ReceiverStream<Client>;

/// The bounds on what all clients together may take.
#[derive(Clone)]
pub(crate) struct Places {
    connections: Arc<Semaphore>,
    anonymous: Arc<Anonymous>,
    unfinished: Unfinished,
    unread: MemoryBudget,
}

/// Raises the limit of open files as far as the system allows, and returns places for half of them. The other half
/// is for the replica: its log must never lack a file. A message of a user may have `message_bytes_max` bytes.
pub(crate) fn places(message_bytes_max: usize) -> Places {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = Some(maximum.unwrap_or(FILES_MAX));
    // If the system refuses, the old limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(FILES_MAX);
    let places = usize::try_from(files / 2).unwrap_or(usize::MAX);
    Places {
        connections: Arc::new(Semaphore::new(places.min(Semaphore::MAX_PERMITS))),
        anonymous: Anonymous::new(),
        unfinished: Unfinished::new(message_bytes_max),
        unread: MemoryBudget::new(),
    }
}

/// Accepts clients for as long as somebody serves them, under TLS if there are `handshakes`. If there is no free place, a
/// client waits until another one leaves, or an anonymous one has to.
pub(crate) fn accept(
    port: impl Into<Listener>,
    handshakes: Option<Handshakes>,
    places: Places,
) -> Clients {
    let port = port.into();
    let handshakes = handshakes.map(Arc::new);
    let (clients, served) = channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = clients.closed() => {}
            _ = accept_all(port, handshakes, places, &clients) => {}
        }
    });
    ReceiverStream::new(served)
}

async fn accept_all(
    mut port: Listener,
    handshakes: Option<Arc<Handshakes>>,
    places: Places,
    clients: &Sender<Client>,
) -> Option<()> {
    let mut has_warned = false;
    loop {
        let stream = match port.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!(%error, "a client was not accepted");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if places.connections.available_permits() == 0 && !has_warned {
            has_warned = true;
            tracing::warn!(
                "clients have taken half the files that may be open, and more clients have to wait: raise that limit \
                 (`ulimit -n`), or look who connects so often"
            );
        }
        let place = places.anonymous.take_place(&places.connections).await;
        let connection = places.connection(&stream).await;
        let login = Arc::clone(&connection.login);
        let deadline = Instant::now() + FIRST_REQUEST_TIMEOUT;
        let client = move |stream| Client::new(stream, place, connection, deadline);
        let Some(handshakes) = handshakes.clone() else {
            clients.send(client(Either::Left(stream))).await.ok()?;
            continue;
        };
        let clients = clients.clone();
        tokio::spawn(async move {
            let accepted = tokio::select! {
                accepted = timeout_at(deadline, handshakes.accept(stream)) => accepted,
                () = login.closed() => return,
            };
            if let Ok(Some(stream)) = accepted {
                // Nobody takes it if the server has stopped meanwhile.
                let _ = clients.send(client(stream)).await;
            }
        });
    }
}

impl Places {
    /// Begins an anonymous connection, once there is a place for one.
    async fn connection(&self, stream: &Stream) -> Connection {
        let address = match stream {
            Either::Left(stream) => stream.peer_addr().ok().map(|peer| peer.ip()),
            Either::Right(_) => None,
        };
        let login = self.anonymous.add(address).await;
        Connection {
            origin: Origin {
                address,
                connection: login.number(),
            },
            login,
            unfinished: self.unfinished.next(),
            unread: self.unread.next(),
            common_name: None,
            is_tls: false,
        }
    }
}

/// What each request knows of its connection.
#[derive(Clone)]
pub(crate) struct Connection {
    /// The client, as the queues for long work know it.
    pub origin: Origin,
    /// Knows whether somebody has logged in.
    pub login: Arc<Login>,
    /// The memory that its requests may take.
    pub unfinished: Unfinished,
    /// The memory that its answer may take.
    pub unread: MemoryBudget,
    /// The common name of the client's certificate. It stands for a user.
    pub common_name: Option<Arc<str>>,
    /// Whether the client speaks TLS.
    pub is_tls: bool,
}

impl Connection {
    /// Returns the connection of the request with these extensions.
    pub fn of(extensions: &Extensions) -> &Self {
        extensions.get().expect("each request has one")
    }
}

/// A client's connection.
pub(crate) struct Client {
    stream: Bytes,
    names: Names,
    /// The bytes since the last pause, while the client is anonymous.
    portion_bytes: usize,
    pause: Option<Pin<Box<Sleep>>>,
    _place: OwnedSemaphorePermit,
    /// The time by which its first request must be complete.
    pub(super) deadline: Instant,
    pub connection: Connection,
}

impl Client {
    fn new(
        stream: Bytes,
        place: OwnedSemaphorePermit,
        mut connection: Connection,
        deadline: Instant,
    ) -> Self {
        if let Either::Right(stream) = &stream {
            connection.common_name = tls::common_name(stream);
            connection.is_tls = true;
        }
        Self {
            stream,
            names: Names::new(),
            portion_bytes: 0,
            pause: None,
            _place: place,
            deadline,
            connection,
        }
    }

    /// Waits for the first bytes, and returns whether the client speaks HTTP/1. gRPC needs HTTP/2, which begins with `PRI`.
    pub async fn asks_for_pages(&self) -> bool {
        let mut begin = [0; 3];
        match &self.stream {
            Either::Left(Either::Left(stream)) => match stream.peek(&mut begin).await {
                Ok(count) => count > 0 && !b"PRI".starts_with(&begin[..count]),
                Err(_) => false,
            },
            // A socket in the file system can't be peeked at. Its clients wait.
            Either::Left(Either::Right(_)) => false,
            Either::Right(stream) => stream.get_ref().1.alpn_protocol() != Some(b"h2"),
        }
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut Bytes> {
        Pin::new(&mut self.get_mut().stream)
    }
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        let before = buffer.filled().len();
        let Self { stream, names, .. } = &mut *self;
        ready!(names.poll_read(Pin::new(stream), context, buffer))?;
        if self.connection.login.is_anonymous() {
            self.portion_bytes += buffer.filled().len() - before;
            if self.portion_bytes >= PORTION_BYTES {
                (self.portion_bytes, self.pause) = (0, Some(Box::pin(sleep(PORTION_PAUSE))));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::config::Certificates;

    #[tokio::test(start_paused = true)]
    async fn whoever_never_ends_its_handshake_loses_its_place() {
        let dir = std::env::temp_dir().join(format!("little-raft-silent-{}", std::process::id()));
        let certificates = Certificates {
            own: dir.join("cert.pem"),
            key: dir.join("key.pem"),
            trusted: None,
            revoked: None,
            allowed: None,
            cipher_suites: vec![0x1301],
            is_made: true,
        };
        let handshakes = Handshakes::new(certificates, vec!["localhost".into()], false);
        let port = TcpListener::bind("127.0.0.1:0").await.expect("it is free");
        let address = port.local_addr().expect("it is bound");
        let _clients = accept(port, Some(handshakes.expect("it can be made")), places(100));
        let mut silent = TcpStream::connect(address).await.expect("it listens");
        let begun = Instant::now();
        assert_eq!(silent.read(&mut [0]).await.expect("it is closed"), 0);
        assert_eq!(begun.elapsed().as_secs(), FIRST_REQUEST_TIMEOUT.as_secs());
        drop(std::fs::remove_dir_all(dir));
    }
}
