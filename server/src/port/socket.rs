//! Socket settings and process limits for a TCP port with many clients.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};

/// The open file limit to request on macOS, where the hard limit may be reported as unlimited.
const FILES_MAX: u64 = 10_240;
/// The listen backlog, which the OS may cap. It is large because all clients reconnect at once
/// after a restart, and a client that finds the backlog full waits a second before retrying.
const BACKLOG: i32 = 4096;
/// The TCP keepalive settings, which detect the failure of a client's host after a minute.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// Raises the soft limit on open files to the hard limit, and returns the limit in effect.
pub(crate) fn raise_file_limit() -> u64 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = Some(maximum.unwrap_or(FILES_MAX));
    // On failure, the old limit remains in effect.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    getrlimit(Resource::Nofile).current.unwrap_or(FILES_MAX)
}

/// Returns the address to bind for a configured one. As in etcd, `0.0.0.0` also accepts IPv6,
/// unless the host lacks IPv6 or keeps the two protocols on separate sockets
/// (`net.ipv6.bindv6only`).
pub(crate) fn dual_stack(address: SocketAddr) -> SocketAddr {
    let is_supported = || {
        let socket = Socket::new(Domain::IPV6, Type::STREAM, None);
        matches!(socket.and_then(|socket| socket.only_v6()), Ok(false))
    };
    if address.ip() == Ipv4Addr::UNSPECIFIED && is_supported() {
        (Ipv6Addr::UNSPECIFIED, address.port()).into()
    } else {
        address
    }
}

/// Converts the IPv4-mapped address of a [dual-stack](dual_stack) connection to an IPv4 address.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Increases the listen backlog.
///
/// # Errors
/// Returns an error if the OS rejects the change.
pub(crate) fn raise_backlog(listener: &TcpListener) -> io::Result<()> {
    SockRef::from(listener).listen(BACKLOG)
}

/// Accepts a connection, and enables `TCP_NODELAY` and TCP keepalive on it. If the connection has
/// unacknowledged data, the retransmission timeout of the OS applies instead of the keepalive.
///
/// # Errors
/// Returns an error if no connection can be accepted, usually for lack of file descriptors.
pub(crate) async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, from) = listener.accept().await?;
    // These fail only if the client has disconnected, in which case the next read fails too.
    let _ = stream.set_nodelay(true);
    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
    Ok((stream, canonical(from)))
}
