//! Checks of what you implement: a [`StateMachine`](crate::RawStateMachine), a [`Storage`](crate::Storage) or a
//! [`Cluster`](crate::Cluster). Each promise in the traits' documents is tried, and the first broken one is named.
//!
//! ```
//! use little_raft::testing;
//! use little_raft::storage::MemoryStorage;
//!
//! let disk = MemoryStorage::new();
//! testing::storage(|| disk.clone()).expect("it keeps its promises");
//! ```

mod cluster;
mod requests;
mod state_machine;
mod storage;

use thiserror::Error;

pub use cluster::cluster;
pub use state_machine::state_machine;
pub use storage::storage;

/// A promise that was not kept.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("this must hold: {promise}. But {found}")]
#[non_exhaustive]
pub struct Broken {
    /// The promise, as the documents of the trait give it.
    pub promise: &'static str,
    /// The observation that contradicts it.
    pub found: String,
}

/// Ends a check unless a promise holds.
fn ensure(
    holds: bool,
    promise: &'static str,
    found: impl FnOnce() -> String,
) -> Result<(), Broken> {
    match holds {
        true => Ok(()),
        false => Err(broken(promise, found())),
    }
}

fn broken(promise: &'static str, found: impl ToString) -> Broken {
    let found = found.to_string();
    Broken { promise, found }
}
