//! The errors with which a server ends, and their exit codes.

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use little_raft::error::{StartError, StopReason, StorageError};

use crate::api::JwtError;
use crate::config::{Address, ConfigError};
use crate::data_dir::{self, DirError};
use crate::port::tls::TlsError;
use crate::skip;
use crate::store::StoreError;

/// The error that ended serving.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The settings can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The store can't be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The data directory can't be used.
    #[error(transparent)]
    DataDir(#[from] DirError),
    /// The certificates can't be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The keys for tokens can't be used.
    #[error(transparent)]
    Jwt(#[from] JwtError),
    /// The port can't be used.
    #[error("can't listen on {address}: {source}; {}", where_else(source, flag))]
    Listen {
        /// The address.
        address: Address,
        /// The flag that sets the address.
        flag: &'static str,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The cluster has recorded this member as the other kind: as a witness, or as a full replica.
    #[error(
        "its cluster has this member for {}: remove the member, add it anew with another data directory, and start it \
         {} --witness",
        if *.is_witness { "a full one" } else { "a witness" },
        if *.is_witness { "without" } else { "with" }
    )]
    RoleMismatch {
        /// Whether this replica was started as a witness.
        is_witness: bool,
    },
    /// The replica couldn't start.
    #[error("the replica can't start: {0}{hint}", hint = start_hint(.0))]
    Start(StartError),
    /// The replica could not start again after a repair.
    #[error("the replica can't start: {error}")]
    Restart {
        /// The message of the error.
        error: Arc<str>,
        /// Whether data is still corrupt or missing.
        is_corrupt: bool,
    },
    /// The replica stopped because of a failure.
    #[error("the replica stopped: {0}")]
    Stopped(StopReason),
    /// The store panicked at a command.
    #[error(
        "the replica stopped: {reason}\nIf no corrected program is at hand, skip this entry on each member that stops at it:\n  {skip}"
    )]
    Command {
        /// The entry and the text of the panic.
        reason: StopReason,
        /// The command line that skips the entry.
        skip: String,
    },
    /// The operating system refused.
    #[error("can't {action}: {source}{}", open_files_hint(source))]
    System {
        /// The action that failed.
        action: &'static str,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl From<StartError> for ServeError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::IsWitness { .. } => Self::RoleMismatch { is_witness: false },
            StartError::NoWitness { .. } => Self::RoleMismatch { is_witness: true },
            error => Self::Start(error),
        }
    }
}

impl ServeError {
    /// Returns the error for the replica in `data_dir`, which has stopped because of a failure.
    pub fn stopped(reason: StopReason, data_dir: &Path) -> Self {
        match reason {
            StopReason::Command { entry, .. } => {
                let skip = skip::command_line(data_dir, entry);
                Self::Command { reason, skip }
            }
            StopReason::RestartFailed { error, is_corrupt } => Self::Restart { error, is_corrupt },
            reason => Self::Stopped(reason),
        }
    }

    /// Returns 2 for bad usage, 3 for damaged data, else 1.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Config(_) | Self::Tls(_) | Self::Jwt(_) => ExitCode::from(2),
            Self::Store(StoreError::Damaged { .. })
            | Self::Stopped(
                StopReason::Damaged(_)
                | StopReason::DamagedSnapshot(_)
                | StopReason::DamagedState(_),
            )
            | Self::Start(
                StartError::Storage(StorageError::Damaged(_))
                | StartError::Damaged(_)
                | StartError::DamagedState(_),
            )
            | Self::Restart {
                is_corrupt: true, ..
            } => ExitCode::from(3),
            _ => ExitCode::from(1),
        }
    }
}

/// Returns a suffix with advice if the process has too many open files, and otherwise nothing.
fn open_files_hint(error: &io::Error) -> String {
    match data_dir::is_out_of_files(error) {
        true => format!("; {}", data_dir::remedy(error)),
        false => String::new(),
    }
}

fn start_hint(error: &StartError) -> String {
    match error {
        StartError::UnreadableMemberFile { source, .. } => open_files_hint(source),
        _ => String::new(),
    }
}

/// Returns advice for a port that can't be used.
fn where_else(refused: &io::Error, flag: &str) -> String {
    match data_dir::is_out_of_files(refused) {
        true => data_dir::remedy(refused).into(),
        false => format!("choose another with {flag}"),
    }
}
