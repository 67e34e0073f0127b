//! The errors that end the demo early.

use std::io;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};

/// The error that ended the demo early.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DemoError {
    /// The folder of the demo can't be used.
    #[error("can't use {path}: {source}; choose another with --dir")]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The operating system refused something.
    #[error("can't {action}: {source}")]
    System {
        /// The action that failed.
        action: &'static str,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A replica ended that should run.
    #[error("replica {replica} ended by itself ({status}): {last_words}; {log} has all it said")]
    Ended {
        /// The number of the replica.
        replica: usize,
        /// The exit status.
        status: ExitStatus,
        /// The last line of its log.
        last_words: String,
        /// The file of its log.
        log: PathBuf,
    },
    /// Something didn't happen in time.
    #[error("waited {seconds} s for {what} in vain; {dir} has what the replicas said")]
    TooLong {
        /// The event that was expected.
        what: &'static str,
        /// The seconds that the demo waited.
        seconds: u64,
        /// The directory of the logs.
        dir: PathBuf,
    },
    /// A guarantee was broken.
    #[error("{what}; {dir} has the data and what the replicas said")]
    Broken {
        /// The guarantee.
        what: String,
        /// The directory of the data.
        dir: PathBuf,
    },
    /// The user interrupted the demo.
    #[error("the demo was interrupted")]
    Interrupted,
}

impl DemoError {
    /// Returns the code that shells use for an interrupted program, else 1.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Interrupted => ExitCode::from(130),
            _ => ExitCode::from(1),
        }
    }
}
