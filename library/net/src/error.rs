use std::net::SocketAddr;
use std::{fmt, io};

use littleraft_core::DecodeError;

pub(crate) const MIXED_TLS_HINT: &str = "enable TLS on all replicas or on none";

/// An error returned when an endpoint cannot listen on an address.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// Another process is listening on the port.
    #[error(
        "cannot listen on {address}: the port is in use; stop the process that uses it, or choose \
         another address"
    )]
    InUse {
        /// The requested address.
        address: String,
    },
    /// The endpoint itself is already listening on the port.
    #[error(
        "cannot listen on {address}: it overlaps with another listen address; remove one of them \
         (the IPv6 wildcard [::] usually accepts IPv4 too)"
    )]
    Overlap {
        /// The requested address.
        address: String,
    },
    /// The address cannot be resolved or does not belong to this host.
    #[error("cannot listen on {address}: {source}; specify a local address as host:port")]
    Address {
        /// The requested address.
        address: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// The side of a connection that this replica is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The remote side initiated the connection.
    Accepting,
    /// This replica initiated the connection.
    Dialing,
}

/// A rejected connection or message, intended for logging. Identical rejections are reported at
/// most once every ten seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The side that this replica is on.
    pub side: Side,
    /// The remote address.
    pub address: String,
    /// The reason for the rejection.
    pub reason: Reason,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = match self.side {
            Side::Accepting => "from",
            Side::Dialing => "to",
        };
        write!(f, "connection {direction} {}: {}", self.address, self.reason)
    }
}

/// The reason why a connection or message was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// The remote side uses a different wire version.
    #[error("it uses wire version {theirs}, but this replica uses {ours}; run matching releases")]
    VersionMismatch {
        /// The version of this replica.
        ours: u16,
        /// The version of the remote side.
        theirs: u16,
    },
    /// The remote side rejected the connection.
    #[error("rejected by peer: \"{0}\"")]
    ByPeer(String),
    /// The TLS handshake failed for the given reason.
    #[error("TLS handshake failed: {0}")]
    Tls(String),
    /// The remote side has closed the connection instead of answering the TLS handshake.
    #[error(
        "TLS handshake failed: connection closed by peer, which is down behind a proxy, or has no \
         TLS; {MIXED_TLS_HINT}"
    )]
    PeerLacksTls,
    /// This address is not on loopback, and the endpoint has no TLS.
    #[error(
        "without a secret, anyone on the network of {0} could read and change all data; run \
         `openssl rand -hex 32 > cluster-secret`, copy that file to all hosts, enable the feature \
         `tls-ring`, and add `.tls(littleraft::config::Tls::from_secret_file(\"cluster-secret\"))` \
         to the builder, or set `Options::tls` for groups; to opt out, or while other members \
         still run without a secret, set `allow_unauthenticated`"
    )]
    Unprotected(SocketAddr),
    /// The remote side does not use this protocol.
    #[error(
        "received data is not a Little Raft handshake; if the sender is a replica, it may use TLS \
         or a secret, which this one lacks"
    )]
    Foreign,
    /// This replica has reached its limit of concurrent handshakes or of connections.
    #[error("too many connections; restrict the peer port to the cluster's replicas")]
    TooManyConnections,
    /// The system has failed to accept a connection, for example for lack of file descriptors.
    #[error("cannot accept it: {0}")]
    Accept(String),
    /// The handshake timed out.
    #[error("the handshake was not completed in time")]
    Unfinished,
    /// A frame is corrupt.
    #[error("corrupt frame: {0}")]
    Corrupt(&'static str),
    /// The message in a frame cannot be decoded.
    #[error("cannot decode message: {0}; the peer may run an incompatible version")]
    Undecodable(DecodeError),
    /// A message exceeds the size limit.
    #[error("message of {bytes} bytes exceeds the limit of {limit}")]
    TooBig {
        /// The size of the message in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// A frame arrived too slowly.
    #[error("timed out waiting for the rest of a message")]
    TooSlow,
}

impl Reason {
    /// Returns whether the two sides cannot connect until their settings or releases change.
    pub fn needs_operator(&self) -> bool {
        matches!(
            self,
            Self::ByPeer(_) | Self::VersionMismatch { .. } | Self::Tls(_) | Self::Unprotected(_)
        )
    }
}

/// The reason why a connection was not established or has ended.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The network has failed, or the peer has closed the connection.
    Io(io::Error),
    /// Either side has rejected the other.
    Rejected(Reason),
}

/// Classifies an error that occurs during the handshake.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::TimedOut => Self::Rejected(Reason::Unfinished),
            // Sockets never return this kind, but rustls does.
            io::ErrorKind::InvalidData => Self::Rejected(Reason::Tls(error.to_string())),
            _ => Self::Io(error),
        }
    }
}

impl From<Reason> for Failure {
    fn from(reason: Reason) -> Self {
        Self::Rejected(reason)
    }
}
