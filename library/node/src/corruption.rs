//! The kinds of corruption, which determine which data a repair discards.

use std::fmt;

use little_raft_engine::error::{StartError, StopReason, StorageError};

/// Corruption that a member has found, with its description.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Corruption {
    /// The log is corrupt. A durable state machine keeps its state.
    Log(String),
    /// A snapshot or a durable state machine is corrupt. The member keeps its log and its vote.
    State(String),
    /// The state has diverged from the majority's at this index. It is kept for diagnosis.
    Diverged(u64),
    /// The log is empty, and was created for the wrong cluster.
    WrongCluster,
}

impl Corruption {
    /// Returns the corruption that has ended an engine. A panic does not count, because it would
    /// recur after a repair.
    pub fn of(reason: &StopReason) -> Option<Self> {
        match reason {
            StopReason::Corrupt(text) => Some(Self::Log(text.to_string())),
            StopReason::CorruptState(text) => Some(Self::State(text.to_string())),
            StopReason::WrongCluster => Some(Self::WrongCluster),
            StopReason::Diverged { index } => Some(Self::Diverged(*index)),
            _ => None,
        }
    }

    /// Returns the stop reason of a replica whose start found this corruption.
    pub fn stop_reason(&self) -> StopReason {
        match self {
            Self::Log(text) => StopReason::Corrupt(text.as_str().into()),
            Self::WrongCluster => StopReason::WrongCluster,
            Self::State(text) => StopReason::CorruptState(text.as_str().into()),
            Self::Diverged(index) => StopReason::Diverged { index: *index },
        }
    }

    /// Returns the corrupt data that must be moved aside before an engine can start. A missing
    /// state is not included, because it only has to be fetched.
    pub fn of_start(error: &StartError) -> Option<Self> {
        match error {
            StartError::Storage(StorageError::Corrupt(text)) => Some(Self::Log(text.to_string())),
            StartError::CorruptState(text) => Some(Self::State(text.clone())),
            StartError::Diverged { index, .. } => Some(Self::Diverged(*index)),
            _ => None,
        }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(text) | Self::State(text) => f.write_str(text),
            Self::Diverged(index) => {
                write!(f, "its state diverged from the majority at index {index}")
            }
            Self::WrongCluster => f.write_str("its data directory was empty"),
        }
    }
}
