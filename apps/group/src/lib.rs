//! The parts that all apps use: the options of a replica, its port for clients, its archive, and three replicas on one machine.

mod archive;
mod disk;
mod hang_up;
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
mod status;
mod three;
mod unfinished;
mod web;

use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use little_raft::request::ProposeOptions;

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
pub use status::StatusChanges;
pub use three::ThreeOptions;
pub use web::WebOptions;

/// Time after which a command without a known outcome is given up.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The options of each command: it may take the time of [`PATIENCE`].
pub fn patiently() -> ProposeOptions {
    ProposeOptions::new().within(PATIENCE)
}

/// Converts a time to nanoseconds since the Unix epoch, saturating at both ends of the range.
pub fn unix_nanos(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH);
    let nanos = since_epoch.unwrap_or_default().as_nanos();
    nanos.try_into().unwrap_or(u64::MAX)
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
