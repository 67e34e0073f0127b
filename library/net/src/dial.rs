//! Establishes a connection by resolving its address and racing several attempts. Each step is
//! cancelled if the link is stopped.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::hello::EndpointId;
use crate::link::{Connection, Link};
use crate::parallel_dial::{DialError, ParallelDial};
use crate::shared::Shared;

/// Returns a non-blocking connection that is ready for frames, and the endpoint that it leads to.
pub(crate) fn dial(link: &Link, shared: &Shared) -> Result<(Connection, EndpointId), DialError> {
    let address = &link.address;
    let targets = resolve(address, || link.is_stopped())
        .map_err(|error| io::Error::other(format!("cannot resolve {address}: {error}")))?;
    ParallelDial::new(link, shared, targets).run()
}

/// Resolves `address`, which happens on every dial. The lookup runs on its own thread because it
/// cannot be interrupted and must not delay shutdown.
fn resolve(address: &str, is_cancelled: impl Fn() -> bool) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let (answer, answered) = mpsc::channel();
    let name = address.to_owned();
    thread::Builder::new()
        .name("little-raft-resolve".into())
        .spawn(move || {
            let found = name.as_str().to_socket_addrs();
            let _ = answer.send(found.map(|addresses| addresses.collect()));
        })?;
    loop {
        match answered.recv_timeout(Duration::from_millis(50)) {
            Ok(found) => return found,
            Err(mpsc::RecvTimeoutError::Timeout) if !is_cancelled() => {}
            Err(_) => return Err(io::ErrorKind::TimedOut.into()),
        }
    }
}
