use std::fmt;
use std::io;

use little_raft_core::{DecodeError, ReplicaId};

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
    /// The remote replica, if it has identified itself or this replica dialed it.
    pub peer: Option<ReplicaId>,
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
        write!(f, "connection {direction} ")?;
        if let Some(peer) = self.peer {
            write!(f, "replica {peer} at ")?;
        }
        write!(f, "{}: {}", self.address, self.reason)
    }
}

/// The reason why a connection or message was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// The remote side uses a different wire version.
    #[error("it uses wire version {theirs}, but this replica uses {ours}; run matching releases")]
    OtherVersion {
        /// The version of this replica.
        ours: u16,
        /// The version of the remote side.
        theirs: u16,
    },
    /// The remote side belongs to a different cluster.
    #[error(
        "it belongs to cluster {theirs:016x}, this replica to {ours:016x}; compare the initial \
         members, witnesses and token on both sides; a replica that bootstrapped its own cluster \
         instead of joining must join with a new data directory"
    )]
    OtherCluster {
        /// The cluster ID of this replica.
        ours: u64,
        /// The cluster ID of the remote side.
        theirs: u64,
    },
    /// The replica at this address is not the one that the dialer expected.
    #[error(
        "expected replica {wanted} at this address, but found replica {found}; correct the address"
    )]
    OtherReplica {
        /// The replica that the dialer expected.
        wanted: ReplicaId,
        /// The replica at this address.
        found: ReplicaId,
    },
    /// The dialer is not in the acceptor's view of the membership.
    #[error("replica {replica} is not a member here; add it first")]
    NotMember {
        /// The dialer.
        replica: ReplicaId,
    },
    /// Two replicas are running on copies of the same data directory. This is only reported, and
    /// does not close any connection.
    #[error(
        "another replica with a copy of its data directory is running at {other}; stop one of \
         them and replace this member"
    )]
    Copied {
        /// The address of the other replica.
        other: String,
    },
    /// The remote side rejected the connection.
    #[error("rejected by peer: \"{0}\"")]
    ByPeer(String),
    /// The TLS handshake failed for the given reason.
    #[error("TLS handshake failed: {0}")]
    Tls(String),
    /// The remote side does not use this protocol.
    #[error("received data is not a Little Raft handshake")]
    Foreign,
    /// The handshake timed out or ended prematurely.
    #[error("the handshake was not completed in time")]
    Unfinished,
    /// A frame is corrupt.
    #[error("corrupt frame: {0}")]
    Damaged(&'static str),
    /// The message in a frame cannot be decoded.
    #[error("cannot decode message: {0}")]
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
    /// A message's cluster, sender or recipient does not match the handshake.
    #[error("message from replica {from} to replica {to} does not match the handshake")]
    Astray {
        /// The sender specified in the message.
        from: ReplicaId,
        /// The recipient specified in the message.
        to: ReplicaId,
    },
}
