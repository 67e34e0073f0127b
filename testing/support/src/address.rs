//! Finds free addresses.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use socket2::{Domain, Socket, Type};

/// Returns an address that is currently unused. Its port is below the ephemeral range, so that the
/// OS cannot assign the port to an outgoing connection. Each process starts its search at a
/// different port.
///
/// The probe socket is bound but does not listen, because a child process that another test spawns
/// concurrently inherits the socket for a short time. An inherited listening socket would accept
/// the test's connections and prevent the server from binding the port.
pub fn free_address() -> SocketAddr {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 10_000;
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    let offset = std::process::id().wrapping_mul(37);
    let mut addresses = (0..COUNT).map(|_| {
        let search = SEARCHES.fetch_add(1, Ordering::Relaxed);
        let port = u16::try_from(FIRST + offset.wrapping_add(search) % COUNT);
        SocketAddr::from(([127, 0, 0, 1], port.expect("port should be below 20,000")))
    });
    let is_free = |address: &SocketAddr| {
        let socket =
            Socket::new(Domain::IPV4, Type::STREAM, None).expect("socket should be created");
        // Set the option like `TcpListener` does. On Windows, it would allow binding a used port.
        socket.set_reuse_address(cfg!(unix)).expect("SO_REUSEADDR should be supported");
        socket.bind(&(*address).into()).is_ok()
    };
    addresses.find(is_free).expect("loopback should have a free port")
}
