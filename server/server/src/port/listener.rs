//! The ports on which the server listens: TCP, or a socket in the file system.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};
use tokio_util::either::Either;
use tonic::codegen::tokio_stream::StreamExt;
use tonic::transport::server::TcpIncoming;

use crate::config::Address;

/// Clients that may wait until they are accepted; the system may allow fewer. After a restart, all come at once, and one that
/// finds no room tries again only after a second.
const WAITING_MAX: u32 = 4096;
/// Time without traffic after which a client is asked whether it is still there.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(60);

/// The bytes of a client as they come.
pub(crate) type Stream = Either<TcpStream, UnixStream>;

/// A port that clients can reach.
pub(crate) enum Listener {
    Tcp(TcpIncoming),
    Unix(Socket),
}

impl Listener {
    /// Begins to listen.
    ///
    /// # Errors
    /// If the port or the socket is in use, or the system refuses. Then nothing has changed.
    pub async fn new(address: &Address) -> io::Result<Self> {
        match address {
            Address::Tcp(address) => Ok(listen(*address)?.into()),
            Address::Unix(path) => Ok(Self::Unix(Socket::new(path).await?)),
        }
    }

    /// Waits for the next client.
    pub async fn accept(&mut self) -> io::Result<Stream> {
        match self {
            Self::Tcp(port) => {
                let next = port.next().await.expect("a port has no end");
                Ok(Either::Left(next?))
            }
            Self::Unix(socket) => Ok(Either::Right(socket.listener.accept().await?.0)),
        }
    }
}

impl From<TcpListener> for Listener {
    fn from(port: TcpListener) -> Self {
        let port = TcpIncoming::from(port).with_nodelay(Some(true));
        Self::Tcp(port.with_keepalive(Some(KEEPALIVE)))
    }
}

/// Listens on a TCP port.
///
/// # Errors
/// If it is in use, or the system refuses.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(WAITING_MAX)
}

/// A socket in the file system. Its file is removed when this value is dropped.
pub(crate) struct Socket {
    path: PathBuf,
    listener: UnixListener,
}

impl Socket {
    async fn new(path: &Path) -> io::Result<Self> {
        match fs::symlink_metadata(path) {
            Ok(file) if !file.file_type().is_socket() => {
                let text = "a file that is no socket is there";
                return Err(io::Error::new(ErrorKind::AlreadyExists, text));
            }
            Ok(_) => match UnixStream::connect(path).await {
                // A server that was killed has left it.
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                    fs::remove_file(path)?;
                }
                // One whose queue is full says that it would block.
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                _ => return Err(Errno::ADDRINUSE.into()),
            },
            // If it is more than missing, the system says so now.
            Err(_) => {}
        }
        Ok(Self {
            listener: UnixListener::bind(path)?,
            path: path.into(),
        })
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // If this fails, the next start replaces it.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_socket_that_nobody_uses_is_replaced() {
        let dir = std::env::temp_dir().join(format!("little-raft-socket-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("the temporary folder is writable");
        let (socket, file) = (dir.join("socket"), dir.join("file"));
        fs::write(&file, "text").expect("it is writable");
        let refused = async |path: &Path| match Socket::new(path).await {
            Ok(_) => panic!("{} was replaced", path.display()),
            Err(error) => error.to_string(),
        };
        assert_eq!(refused(&file).await, "a file that is no socket is there");
        assert_eq!(fs::read(&file).ok(), Some(b"text".into()));

        let killed = UnixListener::bind(&socket).expect("there is none");
        let in_use = refused(&socket).await;
        assert!(in_use.contains("already in use"), "{in_use}");
        drop(killed);
        assert!(socket.exists(), "only its server was ended");
        let ours = Socket::new(&socket).await.expect("nobody uses it");
        drop(ours);
        assert!(!socket.exists(), "it was removed in order");
        drop(fs::remove_dir_all(dir));
    }
}
