//! Which connections an endpoint may have without TLS.

use std::net::SocketAddr;

use crate::{Reason, Tls};

/// How an endpoint authenticates its peers. By default, it has no TLS, and is restricted to
/// loopback.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// The secrets or certificates.
    pub tls: Option<Tls>,
    /// Whether connections without TLS are allowed on any network. With [`tls`](Self::tls), the
    /// endpoint then accepts both kinds, and dials without TLS if a peer has none.
    pub allows_unauthenticated: bool,
}

impl Security {
    /// Checks that the endpoint may listen on `address`, or connect to it.
    ///
    /// # Errors
    /// Fails if the connections could leave this host without TLS, unless that is allowed.
    pub fn check(&self, address: SocketAddr) -> Result<(), Reason> {
        let is_loopback = address.ip().to_canonical().is_loopback();
        if is_loopback || self.tls.is_some() || self.allows_unauthenticated {
            Ok(())
        } else {
            Err(Reason::Unprotected(address))
        }
    }
}
