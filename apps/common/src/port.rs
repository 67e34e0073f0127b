//! The client port. Near the file descriptor limit, new connections stay in the listen backlog, so
//! that the replica can always open its log files.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::disconnect::WatchedStream;
use crate::throttle::LogThrottle;
use crate::tls::{Acceptor, Io, TlsError};
use crate::{shutdown, socket};

/// The number of file descriptors reserved for the log, snapshots and peer connections. No more
/// than half of the open file limit is reserved.
const RESERVE: u64 = 100;
/// The backoff between accept attempts while file descriptors are exhausted.
const BACKOFF: Duration = Duration::from_millis(100);
/// The minimum interval between log messages about delayed connections.
const LOG_INTERVAL: Duration = Duration::from_secs(3600);
/// How long connections wait in the backlog for a replica that is starting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Throttles the logging of failed handshakes, because any client can cause them at will.
static REJECTED: LogThrottle = LogThrottle::every(Duration::from_secs(10));

/// Binds a listener.
///
/// # Errors
/// Returns an error if the address cannot be bound. The message includes the address.
pub async fn bind(address: &str) -> Result<TcpListener, String> {
    let listener = match address.parse() {
        Ok(literal) => TcpListener::bind(socket::dual_stack(literal)).await,
        Err(_) => TcpListener::bind(address).await,
    };
    listener.map_err(|error| format!("cannot listen on {address}: {error}"))
}

/// An established client connection.
pub struct Connection {
    /// The decrypted stream.
    pub stream: Box<dyn Io>,
    /// The client's address.
    pub from: SocketAddr,
    tcp: WatchedStream,
}

impl Connection {
    /// Returns a future that completes shortly after the client closes its side of the connection.
    pub fn disconnected(&self) -> impl Future<Output = ()> + use<> {
        self.tcp.disconnected()
    }

    /// Closes the connection if sent data remains unacknowledged for `timeout`.
    #[cfg(target_os = "linux")]
    pub fn set_send_timeout(&self, timeout: Duration) {
        // This fails only if the client has disconnected.
        let _ = socket2::SockRef::from(self.tcp.socket()).set_tcp_user_timeout(Some(timeout));
    }

    /// Returns `None` if the handshake fails or the shutdown begins first.
    async fn establish(stream: TcpStream, from: SocketAddr, tls: &Acceptor) -> Option<Self> {
        let tcp = WatchedStream::new(stream);
        match shutdown::unless_draining(tls.accept(tcp.clone())).await? {
            Ok(stream) => Some(Self { stream, from, tcp }),
            // The client only probed whether the port is open.
            Err(TlsError::Io(error)) if error.kind() == ErrorKind::UnexpectedEof => None,
            Err(error) => {
                REJECTED.emit(format_args!("rejected client at {from}: {error}"));
                None
            }
        }
    }
}

/// A listener for client connections.
#[derive(Debug)]
pub struct Port {
    listener: TcpListener,
    log: LogThrottle,
}

impl Port {
    /// Wraps `listener` and raises the soft limit on open files to the hard limit.
    ///
    /// # Errors
    /// Returns an error if the listen backlog cannot be increased.
    pub fn new(listener: TcpListener) -> io::Result<Self> {
        socket::raise_file_limit();
        socket::raise_backlog(&listener)?;
        Ok(Self {
            listener,
            log: LogThrottle::every(LOG_INTERVAL),
        })
    }

    /// Calls `start`, which blocks until the replica has entered its cluster. If that takes long,
    /// closes the connections of clients in the meantime, so that they can try another replica.
    pub async fn during_startup<T>(mut self, start: impl FnOnce() -> T) -> (Self, T) {
        let (is_starting, has_started) = oneshot::channel::<()>();
        let port = tokio::spawn(async move {
            let reject = async {
                sleep(STARTUP_TIMEOUT).await;
                loop {
                    drop(self.accept().await);
                }
            };
            tokio::select! {
                biased;
                _ = has_started => {}
                () = reject => {}
            }
            self
        });
        let started = start();
        drop(is_starting);
        (port.await.expect("port should not panic"), started)
    }

    /// Runs `handle` in a new task for each connection. When the shutdown begins, the port is
    /// closed, and the process waits for those tasks before it exits.
    pub async fn serve<F: Future<Output = ()> + Send>(
        mut self,
        tls: Acceptor,
        handle: impl Fn(Connection) -> F + Send + Sync + 'static,
    ) -> ! {
        let shared = Arc::new((tls, handle));
        while let Some((stream, from)) = shutdown::unless_draining(self.accept()).await {
            let shared = Arc::clone(&shared);
            let guard = shutdown::guard();
            tokio::spawn(async move {
                let (tls, handle) = &*shared;
                if let Some(connection) = Connection::establish(stream, from, tls).await {
                    handle(connection).await;
                }
                drop(guard);
            });
        }
        drop(self);
        std::future::pending().await
    }

    /// Accepts the next client connection, waiting for a free file descriptor if necessary.
    pub async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            let accepted = match check_fd_limit(&self.listener) {
                Ok(()) => socket::accept(&self.listener).await,
                Err(error) => Err(error),
            };
            match accepted {
                Ok(accepted) => return accepted,
                // The client disconnected before it was accepted.
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    self.log
                        .emit(format_args!("delaying new connections: {error}"));
                    sleep(BACKOFF).await;
                }
            }
        }
    }
}

/// Returns an error if only the reserved file descriptors are left. The OS always assigns the
/// lowest free descriptor number, so if a new descriptor has a number near the limit, nearly all
/// descriptors are in use.
fn check_fd_limit(listener: &TcpListener) -> io::Result<()> {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let reserve = RESERVE.min(files / 2);
    let next = listener.as_fd().try_clone_to_owned();
    if next.is_ok_and(|next| (next.as_raw_fd() as u64) < files - reserve) {
        Ok(())
    } else {
        Err(io::Error::other(format!(
            "open file limit reached (limit: {files}, reserved for the replica: {reserve}); raise \
             it with `ulimit -n`, or with `LimitNOFILE` in the systemd unit"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wildcard_accepts_every_protocol_of_the_host() {
        let listener = bind("0.0.0.0:0").await.unwrap();
        let port_number = listener.local_addr().unwrap().port();
        let mut port = Port::new(listener).unwrap();
        for host in ["127.0.0.1", "::1"] {
            if TcpListener::bind((host, 0)).await.is_ok() {
                let client = TcpStream::connect((host, port_number)).await.unwrap();
                assert_eq!(port.accept().await.1, client.local_addr().unwrap());
            }
        }
    }
}
