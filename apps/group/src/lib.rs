//! The parts that all apps use: the options of a replica, its port for clients, its archive, and three replicas on one machine.

mod archive;
mod disk;
mod hang_up;
mod heal;
mod list;
mod log;
mod metrics;
mod options;
mod port;
mod process;
mod ready;
mod replace;
mod replay;
mod restore;
mod seldom;
mod skip;
mod three;
mod unfinished;
mod web;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

pub use archive::{Archiving, show_warnings};
pub use disk::{DiskFull, DiskSpace, propose};
pub use hang_up::WatchedStream;
pub use list::ArchiveCommand;
pub use metrics::{METRICS_TYPE, metrics};
pub use options::{ReplicaOptions, Started};
pub use port::Port;
pub use process::{end_process_with, is_stopping};
pub use ready::{NotReady, probe_readiness};
pub use replace::ReplaceOptions;
pub use replay::{REPLAY, ReplayError, Replayed, Restorable};
pub use restore::RestoreOptions;
pub use seldom::Seldom;
pub use skip::SkipOptions;
pub use three::ThreeOptions;
pub use web::WebOptions;

/// Time after which a command without a known outcome is given up.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The options of each command: it may take the time of [`PATIENCE`].
pub fn patiently() -> little_raft::request::ProposeOptions {
    little_raft::request::ProposeOptions::new().within(PATIENCE)
}

/// Ends a program. An error is printed for people.
pub fn end(result: Result<(), Box<dyn Error>>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            crate::log!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
