//! TCP and Unix domain socket listeners.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_util::either::Either;

use super::socket::{accept, dual_stack, raise_backlog};
use crate::config::Address;

/// A client's raw byte stream.
pub(crate) type Stream = Either<TcpStream, UnixStream>;

/// A listener for client connections.
pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(Socket),
}

impl Listener {
    /// Binds to `address`.
    ///
    /// # Errors
    ///
    /// Returns an error, without side effects, if the address is in use or cannot be bound.
    pub async fn new(address: &Address) -> io::Result<Self> {
        match address {
            Address::Tcp(address) => {
                let port = TcpListener::bind(dual_stack(*address)).await?;
                raise_backlog(&port)?;
                Ok(port.into())
            }
            Address::Unix(path) => Ok(Self::Unix(Socket::new(path).await?)),
        }
    }

    /// Waits for the next client.
    pub async fn accept(&mut self) -> io::Result<Stream> {
        match self {
            Self::Tcp(port) => Ok(Either::Left(accept(port).await?.0)),
            Self::Unix(socket) => Ok(Either::Right(socket.listener.accept().await?.0)),
        }
    }
}

impl From<TcpListener> for Listener {
    fn from(port: TcpListener) -> Self {
        Self::Tcp(port)
    }
}

/// A Unix domain socket. Its file is removed on drop.
pub(crate) struct Socket {
    path: PathBuf,
    listener: UnixListener,
}

impl Socket {
    async fn new(path: &Path) -> io::Result<Self> {
        match fs::symlink_metadata(path) {
            Ok(file) if !file.file_type().is_socket() => {
                let text = "the path exists and is not a socket";
                return Err(io::Error::new(ErrorKind::AlreadyExists, text));
            }
            Ok(_) => match UnixStream::connect(path).await {
                // The socket is stale, left by a server that was killed.
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                    fs::remove_file(path)?;
                }
                // A live socket with a full backlog returns `WouldBlock`.
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                _ => return Err(Errno::ADDRINUSE.into()),
            },
            // Any error other than a missing file is reported by `bind` below.
            Err(_) => {}
        }
        Ok(Self { listener: UnixListener::bind(path)?, path: path.into() })
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // If removal fails, the socket file is replaced on the next start.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_stale_socket_is_replaced() {
        let dir = tempfile::tempdir().expect("temp dir should be writable");
        let socket = dir.path().join("socket");
        let file = dir.path().join("file");
        fs::write(&file, "text").expect("temp dir should be writable");
        let bind_error = async |path: &Path| match Socket::new(path).await {
            Ok(_) => panic!("{} was replaced", path.display()),
            Err(error) => error.to_string(),
        };
        assert_eq!(bind_error(&file).await, "the path exists and is not a socket");
        assert_eq!(fs::read(&file).ok(), Some(b"text".into()));

        let stale = UnixListener::bind(&socket).expect("socket path should be free");
        let in_use = bind_error(&socket).await;
        assert!(in_use.contains("already in use"), "{in_use}");
        drop(stale);
        assert!(socket.exists(), "socket file should outlive its listener");
        let replacement = Socket::new(&socket).await.expect("stale socket should be replaced");
        drop(replacement);
        assert!(!socket.exists(), "socket file should be removed on drop");
    }
}
