//! Identifies the replica at an address using only a handshake.

use std::io;
use std::time::Duration;

use little_raft_core::ReplicaId;

use crate::call::Dialed;
use crate::hello::{Greeting, Purpose};
use crate::{Hello, Tls};

/// Returns the identity of the replica that listens at `address` (`host:port`), even if that
/// replica has reached its caller limit. `tls` is required if the replicas use TLS.
///
/// # Errors
/// Fails if no replica with this wire version responds within `timeout`.
pub fn identify(address: &str, timeout: Duration, tls: Option<&Tls>) -> io::Result<Hello> {
    let greeting = Greeting::of_unknown_peer(ReplicaId(0), Purpose::Identify);
    let (hello, _) = Dialed::greet(&greeting, address, timeout, tls)?;
    Ok(hello)
}
