//! The lifecycle and the data directory of a Little Raft replica.
//!
//! Applications should use the `littleraft` crate, which drives a [`Node`] on threads. The
//! simulator drives the same node in virtual time, and the offline tools share its files. The items
//! of this crate may change in any release.
//!
//! To read the source, start with `lifecycle` and `running.rs`. `join` finds the cluster and
//! repairs lost data, `status` publishes the status, and `storage` adapts the write-ahead log.

pub mod clock;
pub mod job_queue;

mod corruption;
mod input;
mod jobs;
mod join;
mod lifecycle;
mod random;
mod running;
mod staging;
mod status;
mod storage;

pub use corruption::Corruption;
pub use input::NodeInput;
pub use jobs::Job;
pub use join::repair::{MemberFile, MemberFileWriter, RepairError, RepairOptions, Repairer};
pub use join::{BootstrapCheck, Mode, Settings};
pub use lifecycle::{Host, Node, Step};
pub use random::random;
pub use running::Running;
pub use staging::staged;
pub use status::{ApplyError, Follower, SharedStatus, Status};
pub use storage::WalStorage;
