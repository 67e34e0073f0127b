//! Offline tools for the data directories of Little Raft replicas.
//!
//! - [`recover`] continues a cluster from one survivor after the loss of a quorum.
//! - [`backup`] saves the state of any replica in a file, and restores it.
//! - [`restore`] creates a new cluster from a state that the application supplies.
//! - [`inspect`] reads the identity of a replica that has not started.

#![warn(missing_debug_implementations)]

pub mod backup;
pub mod inspect;
pub mod recover;
pub mod restore;

mod error;
mod owner;

pub use error::RecoverError;
pub use owner::preserve_owner;
