//! Connections of clients. Their number is limited, so that the replica always has enough open files. A client that
//! doesn't complete its TLS handshake and first request in time is disconnected.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout_at};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;

use crate::port::listener::{Listener, Stream};
use crate::port::names::Names;
use crate::port::tls::{self, Handshakes};
use crate::port::unread::Room;

/// The most open files that macOS allows when it reports no limit.
const FILES_MAX: u64 = 10_240;
/// Time that a client has to complete its first request, and its TLS handshake before that.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The most calls under way on one connection. Clients keep further ones to themselves until others have ended.
pub(crate) const CALLS_MAX: u32 = 10_000;
/// The bytes that a client may send before they are read here. With fewer, the HTTP/2 library cuts off honest clients that send
/// thousands of small messages at once, such as renewals of leases: it counts half a window of overhead.
pub(crate) const UNREAD_MAX: u32 = 16 << 20;
/// Pause after a client couldn't be accepted. The system has most likely run out of something, and the port stays
/// ready.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The bytes of a client, as they come or under TLS.
pub(super) type Bytes = Either<Stream, Box<TlsStream<Stream>>>;

/// The accepted clients of one port.
pub(crate) type Clients = ReceiverStream<io::Result<Client>>;

/// The bounds on what all clients together may take.
#[derive(Clone)]
pub(crate) struct Places {
    connections: Arc<Semaphore>,
    unread: Room,
}

/// Raises the limit of open files as far as the system allows, and returns places for half of them. The other half
/// is for the replica: its log must never lack a file.
pub(crate) fn places() -> Places {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = Some(maximum.unwrap_or(FILES_MAX));
    // If the system refuses, the old limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(FILES_MAX);
    let places = usize::try_from(files / 2).unwrap_or(usize::MAX);
    Places {
        connections: Arc::new(Semaphore::new(places.min(Semaphore::MAX_PERMITS))),
        unread: Room::new(),
    }
}

/// Accepts clients for as long as somebody serves them, under TLS if there are `handshakes`. If there is no free place, a
/// client waits in the system's queue until another one leaves.
pub(crate) fn let_in(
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
            _ = accept(port, handshakes, places, &clients) => {}
        }
    });
    ReceiverStream::new(served)
}

async fn accept(
    mut port: Listener,
    handshakes: Option<Arc<Handshakes>>,
    places: Places,
    clients: &Sender<io::Result<Client>>,
) -> Option<()> {
    let mut has_warned = false;
    loop {
        if places.connections.available_permits() == 0 && !has_warned {
            has_warned = true;
            tracing::warn!(
                "clients have taken half the files that may be open, and more clients have to wait: raise that limit \
                 (`ulimit -n`), or look who connects so often"
            );
        }
        let place = Arc::clone(&places.connections);
        let place = place.acquire_owned().await.ok()?;
        match port.accept().await {
            Ok(stream) => {
                let deadline = Instant::now() + FIRST_REQUEST_TIMEOUT;
                let unread = places.unread.next();
                let client = move |stream| Client::new(stream, place, unread, deadline);
                let Some(handshakes) = handshakes.clone() else {
                    clients.send(Ok(client(Either::Left(stream)))).await.ok()?;
                    continue;
                };
                let clients = clients.clone();
                tokio::spawn(async move {
                    let accepted = timeout_at(deadline, handshakes.accept(stream)).await;
                    if let Ok(Some(stream)) = accepted {
                        // Nobody takes it if the server has stopped meanwhile.
                        let _ = clients.send(Ok(client(stream))).await;
                    }
                });
            }
            Err(error) => {
                tracing::debug!(%error, "a client was not let in");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// What each request knows of its connection.
#[derive(Clone)]
pub(crate) struct Connection {
    /// The room that its answer may take.
    pub unread: Room,
    /// The common name of the client's certificate. It stands for a user.
    pub common_name: Option<Arc<str>>,
    /// Whether the client speaks TLS.
    pub is_tls: bool,
}

/// A client's connection.
pub(crate) struct Client {
    stream: Bytes,
    names: Names,
    /// The timer of the first request. It ends with the first response, which needs a complete request.
    time_left: Option<Pin<Box<Sleep>>>,
    _place: OwnedSemaphorePermit,
    connection: Connection,
}

impl Client {
    fn new(stream: Bytes, place: OwnedSemaphorePermit, unread: Room, deadline: Instant) -> Self {
        let common_name = match &stream {
            Either::Left(_) => None,
            Either::Right(stream) => tls::common_name(stream),
        };
        let is_tls = matches!(stream, Either::Right(_));
        Self {
            stream,
            names: Names::new(),
            time_left: Some(Box::pin(sleep_until(deadline))),
            _place: place,
            connection: Connection {
                unread,
                common_name,
                is_tls,
            },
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

impl Connected for Client {
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        self.connection.clone()
    }
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, names, .. } = &mut *self;
        let read = names.poll_read(Pin::new(stream), context, buffer);
        match &mut self.time_left {
            Some(time_left) if read.is_pending() => {
                let over = time_left.as_mut().poll(context);
                over.map(|()| Err(io::ErrorKind::TimedOut.into()))
            }
            _ => read,
        }
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.time_left = None;
        self.stream().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.time_left = None;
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
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;
    use crate::config::Certificates;

    /// Returns a client that has sent the beginning of a request, and the other end of its connection.
    async fn client(time_left: Duration) -> (Client, TcpStream) {
        let port = TcpListener::bind("127.0.0.1:0").await.expect("it is free");
        let address = port.local_addr().expect("it is bound");
        let mut theirs = TcpStream::connect(address).await.expect("it listens");
        theirs.write_all(b"GET /hea").await.expect("it is sent");
        let (stream, _) = port.accept().await.expect("somebody came");
        let place = Arc::new(Semaphore::new(1)).acquire_owned().await;
        let place = place.expect("it is open");
        let deadline = Instant::now() + time_left;
        let mut client = Client::new(
            Either::Left(Either::Left(stream)),
            place,
            Room::new(),
            deadline,
        );
        client.read_exact(&mut [0; 8]).await.expect("it was sent");
        (client, theirs)
    }

    #[tokio::test]
    async fn whoever_never_ends_its_first_request_loses_its_place() {
        let (mut client, _theirs) = client(Duration::from_millis(10)).await;
        let read = timeout(Duration::from_secs(20), client.read_u8()).await;
        let error = read.expect("it is over").expect_err("nothing more comes");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn whoever_was_answered_may_be_silent() {
        let (mut client, mut theirs) = client(Duration::from_millis(10)).await;
        client.write_u8(1).await.expect("it is sent");
        let silence = timeout(Duration::from_millis(30), client.read_u8()).await;
        silence.expect_err("it is waited for");
        theirs.write_u8(2).await.expect("it is sent");
        assert_eq!(client.read_u8().await.expect("it may speak again"), 2);
    }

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
        let _clients = let_in(port, Some(handshakes.expect("it can be made")), places());
        let mut silent = TcpStream::connect(address).await.expect("it listens");
        let begun = Instant::now();
        assert_eq!(silent.read(&mut [0]).await.expect("it is closed"), 0);
        assert_eq!(begun.elapsed().as_secs(), FIRST_REQUEST_TIMEOUT.as_secs());
        drop(std::fs::remove_dir_all(dir));
    }
}
