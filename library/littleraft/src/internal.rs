//! A replica's internals, for the simulator, the conformance checks and the offline tools. These
//! items may change in any release.

pub use crate::clock::now;
pub use crate::lifecycle::{Host, Node, Step, StopMarker};
pub use crate::random::random;
pub use crate::repair::{MemberFile, MemberFileWriter, RepairError, Repairer};
pub use crate::status::shared::SharedStatus;
pub use crate::storage::staging::staged;
pub use crate::storage::wal::WalStorage;
pub use crate::transport::inbox::channel_inbox;
