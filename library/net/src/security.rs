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
    /// Returns whether the endpoint may use addresses beyond loopback.
    pub fn allows_any_network(&self) -> bool {
        self.tls.is_some() || self.allows_unauthenticated
    }

    /// Returns a reminder to log if the endpoint has TLS, but does not require it.
    pub fn warning(&self) -> Option<&'static str> {
        (self.tls.is_some() && self.allows_unauthenticated).then_some(
            "anyone can still connect without TLS; remove `allow_unauthenticated` once all members \
             have TLS",
        )
    }

    /// Checks that the endpoint may listen on `address`, or connect to it.
    ///
    /// # Errors
    /// Fails if the connections could leave this host without TLS, unless that is allowed.
    pub fn check(&self, address: SocketAddr) -> Result<(), Reason> {
        if self.allows_any_network() || address.ip().to_canonical().is_loopback() {
            Ok(())
        } else {
            Err(Reason::Unprotected(address))
        }
    }
}
