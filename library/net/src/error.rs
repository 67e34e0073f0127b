use std::fmt;
use std::io;

use little_raft_core::{DecodeError, ReplicaId};

/// The reason why an endpoint can't listen.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// Another process listens on the port.
    #[error(
        "can't listen on {address}: the port is in use; stop the process that has it, or choose another address"
    )]
    InUse {
        /// The address that was asked for.
        address: String,
    },
    /// The address can't be resolved, or does not belong to this machine.
    #[error(
        "can't listen on {address}: {source}; give one of this machine's addresses as host:port"
    )]
    Address {
        /// The address that was asked for.
        address: String,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The side of a connection that this replica is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The other side made the connection.
    Accepting,
    /// This replica made the connection.
    Dialing,
}

/// A refused connection or message, for the log. The same refusal is reported once in ten seconds at most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The side that this replica is on.
    pub side: Side,
    /// The other side, if it has named itself or this replica has dialed it.
    pub peer: Option<ReplicaId>,
    /// The other side's address.
    pub address: String,
    /// The reason for the refusal.
    pub reason: Reason,
}

impl fmt::Display for Refusal {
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

/// The reason why a connection or message was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// The other side speaks another wire version.
    #[error("it speaks wire version {theirs}, this replica {ours}; run matching releases")]
    OtherVersion {
        /// The version of this replica.
        ours: u16,
        /// The version of the other side.
        theirs: u16,
    },
    /// The other side belongs to another cluster.
    #[error(
        "it belongs to cluster {theirs:016x}, this replica to {ours:016x}; compare both sides' initial members, witnesses and token; \
         who was to join and has bootstrapped a cluster of its own must begin anew, with another directory, as one that joins"
    )]
    OtherCluster {
        /// The cluster of this replica.
        ours: u64,
        /// The cluster of the other side.
        theirs: u64,
    },
    /// The dialer wanted another replica than the one at this address.
    #[error(
        "replica {wanted} was expected at this address, but replica {found} is; correct the address"
    )]
    OtherReplica {
        /// The replica that the dialer wanted.
        wanted: ReplicaId,
        /// The replica at this address.
        found: ReplicaId,
    },
    /// The dialer is not a member, as far as the acceptor knows.
    #[error("replica {replica} is not a member here; add it first")]
    NotMember {
        /// The dialer.
        replica: ReplicaId,
    },
    /// Two replicas run with copies of one data directory. This is only reported: no connection is closed for it.
    #[error(
        "another replica with a copy of its data directory runs at {other}; stop one of them, and replace this member"
    )]
    Copied {
        /// The address of the other one.
        other: String,
    },
    /// The other side refused the connection.
    #[error("it refused us, saying: \"{0}\"")]
    ByPeer(String),
    /// The TLS handshake failed. The text says why.
    #[error("no connection under TLS: {0}")]
    Tls(String),
    /// The other side does not speak this protocol.
    #[error("what it says is not a Little Raft greeting")]
    Foreign,
    /// The handshake took too long or ended early.
    #[error("the handshake was not completed in time")]
    Unfinished,
    /// A frame is damaged.
    #[error("damaged frame: {0}")]
    Damaged(&'static str),
    /// A frame's message can't be decoded.
    #[error("damaged message: {0}")]
    Undecodable(DecodeError),
    /// A message is larger than the limit.
    #[error("a message of {bytes} bytes is above the limit of {limit}")]
    TooBig {
        /// The size of the message.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// A frame arrived too slowly.
    #[error("a message that had begun did not arrive in time")]
    TooSlow,
    /// A message names other replicas than the handshake did.
    #[error("a message from replica {from} to replica {to} came over a connection of others")]
    Astray {
        /// The replica that the message names as its sender.
        from: ReplicaId,
        /// The replica that the message is for.
        to: ReplicaId,
    },
}
