//! Backups and point-in-time recovery: saves and verifies backup files, and restores a backup or an
//! archive into a new cluster.

mod archive;
pub mod bump;
mod command;
mod deletions;
pub mod etcd;
pub mod file;
mod past;
mod restore;

pub use archive::{ArchiveCommand, inspect};
pub use command::{SnapshotCommand, SnapshotError, run};
pub use file::{Backup, BackupArgs, Content};
pub use past::{PastArgs, PastError};
pub use restore::{Origin, RestoreArgs, RestoreError, Restored, check, restore};
