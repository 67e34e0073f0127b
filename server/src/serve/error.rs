//! Fatal server errors and their exit codes.

use std::io;
use std::process::ExitCode;

use littleraft::error::{StartError, StopReason};

use crate::api::JwtError;
use crate::config::{Address, ConfigError};
use crate::data_dir::{self, DirError};
use crate::port::tls::TlsError;
use crate::store::StoreError;

/// A fatal server error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The store cannot be opened or has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The data directory is unusable.
    #[error(transparent)]
    DataDir(#[from] DirError),
    /// The TLS certificates are unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The JWT keys are unusable.
    #[error(transparent)]
    Jwt(#[from] JwtError),
    /// A port cannot be bound.
    #[error("cannot listen on {address}: {source}; {}", listen_hint(source, flag))]
    Listen {
        /// The address.
        address: Address,
        /// The flag that sets the address.
        flag: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The member was started as a witness but is registered as a full member, or vice versa.
    #[error(
        "this member is registered in the cluster as {}; remove the member, add it again with a \
         new data directory, and start it {} --witness",
        if *.is_witness { "a full member" } else { "a witness" },
        if *.is_witness { "without" } else { "with" }
    )]
    RoleMismatch {
        /// Whether the member was started as a witness.
        is_witness: bool,
    },
    /// The data directory has a store but no log, and the member cannot be repaired.
    #[error(
        "the data directory has a store but no log; only if the other members form a majority that \
         accepts writes, move the directory aside and restart; otherwise, create a new cluster \
         with `little-raft snapshot restore --skip-hash-check` from a copy of state/store.redb"
    )]
    StoreWithoutLog,
    /// The replica failed to start.
    #[error("the replica cannot start: {0}{hint}", hint = start_hint(.0))]
    Start(StartError),
    /// The replica stopped because of a failure.
    #[error("the replica stopped: {0}")]
    Stopped(#[from] StopReason),
    /// An operating system call failed.
    #[error("cannot {action}: {source}{}", open_files_hint(source))]
    System {
        /// The action that failed.
        action: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl From<StartError> for ServeError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::RoleMismatch { is_witness, .. } => {
                Self::RoleMismatch { is_witness: !is_witness }
            }
            StartError::StateWithoutLog => Self::StoreWithoutLog,
            error => Self::Start(error),
        }
    }
}

impl ServeError {
    /// Returns the exit code: 2 for a usage error, 3 for corrupt, conflicting or foreign data,
    /// and 1 otherwise. Our systemd unit restarts the server only after exit code 1.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Config(ConfigError::MemberFile { .. }) => ExitCode::from(1),
            Self::Config(_) | Self::Tls(_) | Self::Jwt(_) => ExitCode::from(2),
            Self::Store(StoreError::Corrupt { .. }) | Self::StoreWithoutLog => ExitCode::from(3),
            Self::Stopped(StopReason::Failed(error))
            | Self::Start(
                StartError::Failed(error) | StartError::Stopped(StopReason::Failed(error)),
            ) if error.is_invalid_data() => ExitCode::from(3),
            _ => ExitCode::from(1),
        }
    }
}

/// Returns a hint if the process has run out of file descriptors, or an empty string otherwise.
fn open_files_hint(error: &io::Error) -> String {
    if data_dir::is_out_of_files(error) {
        format!("; {}", data_dir::remedy(error))
    } else {
        String::new()
    }
}

fn start_hint(error: &StartError) -> String {
    match error {
        StartError::Io { source, .. } => open_files_hint(source),
        _ => String::new(),
    }
}

/// Returns a hint for a port that cannot be bound.
fn listen_hint(error: &io::Error, flag: &str) -> String {
    if data_dir::is_out_of_files(error) {
        data_dir::remedy(error).into()
    } else {
        format!("choose another address with {flag}")
    }
}
