//! The members of a cluster, and changes to them.

pub use littleraft_core::{Identity, Member, MemberId, Membership, Replacement, ReplicaId, Role};

pub use crate::members::MemberChange;
pub use crate::witness::Witness;
