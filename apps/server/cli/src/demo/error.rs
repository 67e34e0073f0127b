//! Errors that abort the demo.

use std::io;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};

/// An error that aborts the demo.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DemoError {
    /// The demo's directory cannot be used.
    #[error("cannot use {path}: {source}; use --dir to specify a different one")]
    WorkDir {
        /// The directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A system call failed.
    #[error("cannot {action}: {source}")]
    System {
        /// The action that failed.
        action: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A replica exited unexpectedly.
    #[error(
        "replica {replica} exited unexpectedly ({status}): {last_log_line}; see {log} for the \
         full log"
    )]
    Ended {
        /// The number of the replica.
        replica: usize,
        /// The exit status.
        status: ExitStatus,
        /// The last line of its log.
        last_log_line: String,
        /// The path of its log file.
        log: PathBuf,
    },
    /// A step timed out.
    #[error("timed out after {seconds} s waiting for {what}; see the replica logs in {dir}")]
    TooLong {
        /// The event that was expected.
        what: &'static str,
        /// The timeout, in seconds.
        seconds: u64,
        /// The directory that contains the logs.
        dir: PathBuf,
    },
    /// A guarantee was violated.
    #[error("{what}; see the data and replica logs in {dir}")]
    Broken {
        /// A description of the violation.
        what: String,
        /// The directory that contains the data and logs.
        dir: PathBuf,
    },
    /// The user interrupted the demo.
    #[error("the demo was interrupted")]
    Interrupted,
}

impl DemoError {
    /// Returns the exit code: 130 if the demo was interrupted, and 1 otherwise.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Interrupted => ExitCode::from(130),
            _ => ExitCode::from(1),
        }
    }
}
