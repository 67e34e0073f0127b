//! The reasons why the demo can fail.

use std::io;
use std::process::ExitStatus;

use littleraft::error::{StartError, StopReason};

/// A failure of the demo, or of one of its replicas.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    #[error("invalid arguments\n\n{0}")]
    Usage(&'static str),
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: io::Error },
    #[error("no range of loopback ports is free")]
    NoPorts,
    #[error("replica {id} has exited unexpectedly ({status})")]
    Exited { id: u64, status: ExitStatus },
    #[error("timed out waiting for {0}")]
    Timeout(&'static str),
    #[error("replica {id} has lost the acknowledged write of {key}")]
    Lost { id: u64, key: String },
    #[error("replica {id} has applied the write of {key} more than once")]
    Duplicated { id: u64, key: String },
    #[error("the replica cannot start: {0}")]
    Start(#[from] StartError),
    #[error("the replica has stopped: {0}")]
    Stopped(#[from] StopReason),
}

impl DemoError {
    /// Returns a function for `map_err` that names the failed action.
    pub fn system(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System { action, source }
    }
}
