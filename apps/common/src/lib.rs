//! Code that the server and the apps share, so that all of them are configured, secured, monitored
//! and recovered in the same way. It is not a stable API.
//!
//! The apps also share their replica options, client port and administrative commands, and a local
//! three-replica demo cluster. The server has etcd's equivalents of those.

mod admin;
mod archive;
mod archive_command;
mod demo;
mod disconnect;
mod disk;
pub mod environment;
mod http;
mod isolation;
mod layout;
mod log;
pub mod metrics;
mod options;
mod port;
mod process;
pub mod recover;
mod replay;
pub mod reserve;
mod restore;
pub mod shutdown;
pub mod socket;
mod status;
mod throttle;
pub mod tls;
mod web;

use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use littleraft::request::ProposeOptions;

pub use admin::{AdminCommand, Recoverable, connect};
pub use archive::{ArchiveHandle, init_logging, raise_log_retention};
pub use archive_command::ArchiveCommand;
pub use demo::DemoOptions;
pub use disk::{DiskFull, DiskSpace, propose};
pub use environment::parse;
pub use http::{HTTP_TIMEOUT, serve_http};
pub use isolation::{Isolated, until_isolated};
pub use littleraft_tools::recover::Recovery;
pub use metrics::{Metrics, Scrape};
pub use options::{ReplicaOptions, Started};
pub use port::{Connection, Port, bind};
pub use process::Process;
pub use replay::{ReplayError, ReplayedState, Restorable};
pub use restore::{RestoreMode, RestoreOptions};
pub use status::StatusChanges;
pub use throttle::LogThrottle;
pub use tls::{Acceptor, Connector, Io, TlsError};
pub use web::WebOptions;

/// The timeout for a proposal, after which its outcome is reported as unknown.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the options for all proposals, which time out after [`REQUEST_TIMEOUT`].
pub fn propose_options() -> ProposeOptions {
    ProposeOptions::new().timeout(REQUEST_TIMEOUT)
}

/// Converts a time to nanoseconds since the Unix epoch, saturating at both ends of the range.
pub fn unix_nanos(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH);
    let nanos = since_epoch.unwrap_or_default().as_nanos();
    nanos.try_into().unwrap_or(u64::MAX)
}

/// Converts the result of `main` to an exit code, and prints the error, if any.
pub fn exit_code(result: Result<(), Box<dyn Error>>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            crate::log!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
