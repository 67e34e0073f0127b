//! The parts that all apps use: the options of a replica, its port for clients, and three replicas on one machine.

mod hang_up;
mod heal;
mod metrics;
mod options;
mod port;
mod process;
mod replace;
mod seldom;
mod skip;
mod three;
mod web;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

pub use hang_up::WatchedStream;
pub use metrics::{METRICS_TYPE, metrics};
pub use options::ReplicaOptions;
pub use port::Port;
pub use process::end_process_with;
pub use replace::ReplaceOptions;
pub use seldom::Seldom;
pub use skip::SkipOptions;
pub use three::ThreeOptions;
pub use web::WebOptions;

/// Time after which a command without a known outcome is given up.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The options of each command: it may take the time of [`PATIENCE`].
pub fn patiently() -> little_raft::ProposeOptions {
    little_raft::ProposeOptions::new().within(PATIENCE)
}

/// Ends a program. An error is printed for people.
pub fn end(result: Result<(), Box<dyn Error>>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
