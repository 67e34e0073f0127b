//! The kinds of corruption that self-healing repairs.

use std::io;

use super::start::StartError;
use super::{StopReason, StorageError};

/// Corruption that a member has found, with its description.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Corruption {
    /// The log is corrupt.
    #[error("{0}")]
    Log(String),
    /// A snapshot or the state of a durable state machine is missing or corrupt.
    #[error("{0}")]
    State(String),
}

impl Corruption {
    /// Returns the corruption that has stopped a running member. A panic or a divergence does not
    /// count, because a repair would hide the bug that caused it.
    pub fn of(reason: &StopReason) -> Option<Self> {
        match reason {
            StopReason::Corrupt(text) => Some(Self::Log(text.to_string())),
            StopReason::CorruptState(text) => Some(Self::State(text.to_string())),
            _ => None,
        }
    }

    /// Returns the corruption that has prevented a start.
    pub fn of_start(error: &StartError) -> Option<Self> {
        match error {
            StartError::Storage(error) => Self::of_log(error),
            StartError::CorruptState(text) => Some(Self::State(text.clone())),
            _ => None,
        }
    }

    /// Returns the corruption that has made the log unreadable.
    pub fn of_log(error: &StorageError) -> Option<Self> {
        match error {
            StorageError::Corrupt(text) => Some(Self::Log(text.to_string())),
            _ => None,
        }
    }

    /// Returns the corruption that has made a snapshot unreadable.
    pub fn of_snapshot(error: &io::Error) -> Option<Self> {
        (error.kind() == io::ErrorKind::InvalidData).then(|| Self::State(error.to_string()))
    }

    /// Returns the stop reason of a replica that has found this corruption.
    pub fn stop_reason(&self) -> StopReason {
        match self {
            Self::Log(text) => StopReason::Corrupt(text.as_str().into()),
            Self::State(text) => StopReason::CorruptState(text.as_str().into()),
        }
    }
}
