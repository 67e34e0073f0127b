//! Backups of the store in a file: saved from a running replica, checked, and restored into a new cluster.

pub mod bump;
mod command;
pub mod etcd;
pub mod file;
mod restore;

pub use command::{SnapshotCommand, SnapshotError, run};
pub use file::{Backup, BackupArgs, Content};
pub use restore::{RestoreArgs, RestoreError, Restored, restore};
