//! The lifecycle and the data directory of a Little Raft replica.
//!
//! Applications should use the `littleraft` crate, which drives a [`Node`] on threads. The
//! simulator drives the same node in virtual time, and the offline tools share its files. The items
//! of this crate may change in any release.
//!
//! To read the source, start with `lifecycle.rs` and `running.rs`. `bootstrap` finds the cluster,
//! `repair` restores lost data, `status` publishes the status, and `storage` adapts the write-ahead
//! log.

pub mod clock;
pub mod pool;

mod bootstrap;
mod corruption;
mod input;
mod jobs;
mod lifecycle;
mod peer;
mod random;
mod repair;
mod running;
mod staging;
mod status;
mod storage;

pub use bootstrap::{Bootstrap, BootstrapCheck, Directory, ForeignPeers, Settings};
pub use corruption::Corruption;
pub use input::NodeInput;
pub use jobs::Job;
pub use lifecycle::{Host, Node, Step};
pub use peer::{Demotion, PeerReply, SLOW_PROBE};
pub use random::random;
pub use repair::{
    MemberFile, MemberFileWriter, Peers, RepairError, RepairOptions, Repairer, others_form_majority,
};
pub use running::Running;
pub use staging::staged;
pub use status::{ApplyError, Follower, SharedStatus, Status};
pub use storage::WalStorage;
