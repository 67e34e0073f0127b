//! The dashboard of a running cluster.

mod clock;
mod dashboard;
mod events;
mod feed;
mod http;
mod merge;
mod recorder;
mod report;
mod throughput;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use clock::now;
pub use dashboard::Dashboard;
pub use merge::Peers;
pub use recorder::Recorder;

/// Locks a mutex. A panic cannot leave the data of a dashboard in a harmful state.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
