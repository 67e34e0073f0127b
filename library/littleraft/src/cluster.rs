//! Cluster membership and transports.

pub use littleraft_core::message::MessageClass;
pub use littleraft_core::{Codec, InstanceId, Member, Membership, Message, ReplicaId, Role};

pub use crate::members::MemberChange;
#[cfg(feature = "net")]
pub use crate::transport::TcpCluster;
pub use crate::transport::{Inbox, MemoryCluster, Reply};
pub use crate::witness::Witness;
