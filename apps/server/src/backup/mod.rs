//! Backups and point-in-time recovery: saves and verifies backup files, and restores a backup or an
//! archive into a new cluster.

mod archive;
pub mod bump;
mod command;
mod deletions;
pub mod etcd;
pub mod file;
mod point_in_time;
mod restore;

pub use archive::{ArchiveCommand, inspect};
pub use command::{SnapshotCommand, SnapshotError, run};
pub use file::{Backup, BackupArgs, BackupSummary};
pub use point_in_time::PointInTimeArgs;
pub use restore::{DataOrigin, RestoreArgs, RestoreError, RestoredMember, check, restore};
