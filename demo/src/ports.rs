//! The loopback ports of the demo. They are fixed, so that a replica has the same address after a
//! restart, and below the ephemeral range, so that no outgoing connection takes them in between.

use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::error::DemoError;

/// The highest replica ID. IDs are not reused.
pub const ID_MAX: u64 = 49;
/// The number of ports of one demo: the dashboard's, and two per replica.
const RANGE: u16 = 100;

/// A range of ports, identified by the first one.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Ports(u16);

impl Ports {
    /// Finds a free range, and returns a listener for the dashboard on its first port. That
    /// listener also keeps other demos out of the range.
    pub async fn reserve() -> Result<(Self, TcpListener), DemoError> {
        for ports in (7300..10_000).step_by(RANGE.into()).map(Self) {
            let is_free = |offset| std::net::TcpListener::bind(ports.address(offset)).is_ok();
            if let Ok(listener) = TcpListener::bind(ports.address(0)).await
                && (1..RANGE.into()).all(is_free)
            {
                return Ok((ports, listener));
            }
        }
        Err(DemoError::NoPorts)
    }

    pub fn dashboard_url(self) -> String {
        format!("http://{}", self.address(0))
    }

    /// Returns the address of a replica's HTTP API.
    pub fn http(self, id: u64) -> SocketAddr {
        assert!((1..=ID_MAX).contains(&id), "invalid replica ID {id}");
        self.address(id)
    }

    /// Returns the address at which a replica receives Raft messages.
    pub fn raft(self, id: u64) -> SocketAddr {
        assert!((1..=ID_MAX).contains(&id), "invalid replica ID {id}");
        self.address(ID_MAX + 1 + id)
    }

    fn address(self, offset: u64) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.0 + offset as u16).into()
    }
}
