//! Cluster membership and transports.

pub use littleraft_core::message::MessageClass;
pub use littleraft_core::{
    Codec, Member, MemberId, Membership, Message, Replacement, ReplicaId, Role,
};

pub use crate::members::MemberChange;
#[cfg(feature = "net")]
pub use crate::transport::TcpCluster;
pub use crate::transport::{Inbox, MemoryCluster};
pub use crate::witness::Witness;
