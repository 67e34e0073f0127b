//! The error type for the write-ahead log and the snapshot files.

use std::sync::Arc;

use thiserror::Error;

/// An error from the write-ahead log or the snapshot files.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StorageError {
    /// The disk is full. Nothing was written, and a retry may succeed.
    #[error("no space left: {0}")]
    NoSpace(Arc<str>),
    /// The entries have been compacted into a snapshot.
    #[error("{0}")]
    Compacted(Arc<str>),
    /// Stored data is missing or corrupt.
    #[error("{0}")]
    Corrupt(Arc<str>),
    /// Any other failure. The replica stops, because later writes can no longer be trusted to reach
    /// the disk.
    #[error("{0}")]
    Fatal(Arc<str>),
}

/// Treats every I/O error as a disk failure, never as corruption.
impl From<std::io::Error> for StorageError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::StorageFull => Self::no_space(error),
            _ => Self::fatal(error),
        }
    }
}

impl StorageError {
    /// Creates a [`Fatal`](Self::Fatal) error. `text` should name the operation, the file and a
    /// remedy.
    pub fn fatal(text: impl ToString) -> Self {
        Self::Fatal(text.to_string().into())
    }

    /// Creates a [`NoSpace`](Self::NoSpace) error. `text` should name the location that is full.
    pub fn no_space(text: impl ToString) -> Self {
        Self::NoSpace(text.to_string().into())
    }
}
