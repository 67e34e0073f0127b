//! The reasons why a replica stops.

use thiserror::Error;

use super::fatal::{FatalCause, FatalError};
use super::storage::StorageError;
use super::{Failure, RequestError};

/// The reason why a replica stopped.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StopReason {
    /// `Replica::stop` was called, or the last handle was dropped.
    #[error("shutdown was requested")]
    Requested,
    /// The replica was removed from the cluster.
    #[error(
        "this replica was removed from the cluster; to add it again, move its data directory aside"
    )]
    Removed,
    /// The replica belonged to a group of `littleraft-groups`, which was deleted.
    #[error("the group was deleted")]
    Deleted,
    /// The replica has failed.
    #[error(transparent)]
    Failed(FatalError),
}

impl StopReason {
    /// Returns the cause of a failure, for our own tools and tests.
    #[doc(hidden)]
    pub fn fatal_cause(&self) -> Option<&FatalCause> {
        match self {
            Self::Failed(error) => Some(&error.0),
            Self::Requested | Self::Removed | Self::Deleted => None,
        }
    }

    pub(crate) fn is_failure(&self) -> bool {
        matches!(self, Self::Failed(_))
    }

    /// Returns the description of the corruption, if self-healing repairs this failure. A panic or
    /// a divergence does not count, because a repair would hide the bug that caused it.
    pub(crate) fn corruption(&self) -> Option<&str> {
        match self.fatal_cause()? {
            FatalCause::Corrupt(text) | FatalCause::CorruptState(text) => Some(text),
            _ => None,
        }
    }
}

impl RequestError for StopReason {
    fn from_failure(_: Failure) -> Self {
        FatalCause::Panic("during shutdown".into()).into()
    }
}

#[doc(hidden)]
impl From<FatalCause> for StopReason {
    fn from(cause: FatalCause) -> Self {
        Self::Failed(FatalError(cause))
    }
}

#[doc(hidden)]
impl From<StorageError> for StopReason {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Corrupt(text) => FatalCause::Corrupt(text).into(),
            other => FatalCause::Storage(other.to_string().into()).into(),
        }
    }
}
