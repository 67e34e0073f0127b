//! Offline tools for the data directories of Little Raft replicas.
//!
//! - [`recover`] continues a cluster from one survivor after the loss of a quorum.
//! - [`restore`] creates a new cluster from a backup.
//! - [`inspect`] reads the identity of a replica that has not started.
//! - [`replay`] applies exported entries to a state machine outside of a cluster.

#![warn(missing_debug_implementations)]

pub mod inspect;
pub mod recover;
pub mod replay;
pub mod restore;

mod error;
mod owner;

pub use error::RecoverError;
pub use owner::preserve_owner;
