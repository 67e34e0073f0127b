//! Backups, and tools for the data directory of a stopped replica.
//!
//! The command-line tool is built on these functions. Call them directly if your service has its
//! own tool or its own backup format.
//!
//! | Task | Start with |
//! |---|---|
//! | Save the state of a running replica, and restore it | [`take_backup`], [`Backup`] |
//! | Create a cluster from a state that the application supplies | [`restore_cluster`] |
//! | Continue from one survivor after the loss of a quorum | [`recover_cluster`] |
//! | Find the member that a directory belongs to | [`member_id`] |

mod backup;
mod error;
mod fencing;
mod inspect;
mod log;
mod owner;
mod recover;
mod restore;

#[cfg(feature = "cli")]
pub(crate) use self::backup::Header;
pub use self::backup::{Backup, take_backup};
pub use self::error::Error;
pub use self::inspect::{former_member, member_id, restored_member};
#[cfg(feature = "cli")]
pub(crate) use self::log::read_log;
pub use self::owner::preserve_owner;
pub use self::recover::{
    Recovered, Recovery, Survivor, check_recovery, inspect_cluster, recover_cluster,
};
pub use self::restore::{Restoration, restore_cluster};

/// Items for the simulator and the library's tests, which may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::offline::backup::restore_backup_in;
    pub use crate::offline::error::Cause;
    pub use crate::offline::recover::{RecoveryEnv, recover_cluster_in};
    pub use crate::offline::restore::restore_cluster_in;
}
