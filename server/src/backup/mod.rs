//! Saves and verifies backup files, and restores a backup into a new cluster.

pub(crate) mod bump;
mod command;
pub mod etcd;
pub mod file;
mod pipe;
mod restore;

pub use command::{SnapshotCommand, SnapshotError, run};
pub use file::{Backup, BackupArgs, BackupSummary};
pub use restore::{RestoreArgs, RestoreError};
