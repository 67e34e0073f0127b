//! Temporary directories and free ports.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::sockopt::set_socket_reuseaddr;
use rustix::net::{AddressFamily, SocketType, bind, socket};

/// A temporary directory that is deleted on drop.
pub struct TestDir(pub PathBuf);

impl TestDir {
    /// Creates a directory in the system's temporary directory.
    #[allow(clippy::new_without_default, reason = "creates a directory")]
    pub fn new() -> Self {
        Self::new_in(&std::env::temp_dir())
    }

    pub(crate) fn new_in(parent: &Path) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("little-raft-server-{}-{count}", std::process::id());
        let path = parent.join(name);
        std::fs::create_dir_all(&path).expect("path should be writable");
        Self(path)
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// Returns a port that is currently free. The port is below the ephemeral range, so that the kernel
/// cannot assign it to an outgoing connection while the server is down. Each process starts
/// searching at a different port.
///
/// To check whether a port is free, this function binds a socket but does not listen on it. If
/// another test spawns a process at the same time, that process briefly inherits the socket. If the
/// socket were listening, it would accept this test's connections and prevent the server from
/// binding to the port.
pub fn free_port() -> u16 {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 10_000;
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(37);
    let mut ports = (0..COUNT).map(|_| {
        let search = SEARCHES.fetch_add(1, Ordering::Relaxed);
        let port = FIRST + begin.wrapping_add(search) % COUNT;
        u16::try_from(port).expect("port should be below 20,000")
    });
    let is_free = |port: &u16| {
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None);
        let socket = socket.expect("socket should be created");
        fcntl_setfd(&socket, FdFlags::CLOEXEC).expect("FD_CLOEXEC should be supported");
        set_socket_reuseaddr(&socket, true).expect("SO_REUSEADDR should be supported");
        bind(&socket, &SocketAddr::from(([127, 0, 0, 1], *port))).is_ok()
    };
    ports.find(is_free).expect("a loopback port should be free")
}

/// Returns a loopback address with a [free port](free_port).
pub fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port()).into()
}

/// Returns an HTTP URL with a [free port](free_port).
pub fn free_url() -> String {
    format!("http://{}", free_address())
}
