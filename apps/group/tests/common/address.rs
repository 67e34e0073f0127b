//! Free addresses for the tests of the apps, which include this file.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::TcpSocket;

/// Returns an address that was free just now. Its port is below the range for outgoing connections, since one of these could
/// take it. Each process begins its search at another port.
///
/// The search only binds, and doesn't listen. A process that another test starts meanwhile has a copy of each socket for a moment.
/// A copy that listens would accept the test's connections, and keep the port from the program.
pub fn free_address() -> SocketAddr {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 10_000;
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(37);
    let mut addresses = (0..COUNT).map(|_| {
        let search = SEARCHES.fetch_add(1, Ordering::Relaxed);
        let port = u16::try_from(FIRST + begin.wrapping_add(search) % COUNT);
        SocketAddr::from(([127, 0, 0, 1], port.expect("it is below 20,000")))
    });
    let is_free = |address: &SocketAddr| {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("it has this option");
        socket.bind(*address).is_ok()
    };
    addresses.find(is_free).expect("loopback has free ports")
}
