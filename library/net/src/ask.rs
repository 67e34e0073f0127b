//! Questions to a replica of whose cluster nothing is known yet: who it is, and whether its group accepts a new replica.

use std::io;
use std::time::Duration;

use little_raft_core::ReplicaId;

use crate::call::Dialed;
use crate::hello::{Greeting, Purpose};
use crate::{Hello, Tls};

/// A replica that asks a group to accept it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newcomer {
    /// The id that it wants.
    pub replica: ReplicaId,
    /// The address at which peers reach it, as `host:port`.
    pub address: String,
    /// Whether it is a witness.
    pub witness: bool,
}

/// The reason why a group did not accept a replica.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No replica has answered.
    #[error(transparent)]
    Unanswered(#[from] io::Error),
    /// A replica has answered, and this is its reason.
    #[error("{0}")]
    Refused(String),
}

/// Returns the replica that listens at `address`, a `host:port`. A replica that joins a group uses this when it knows
/// only the group's addresses. If the replicas speak TLS, it needs certificates.
///
/// # Errors
/// If nobody answers within `timeout`, or the answer is not that of a replica of this version.
pub fn ask(address: &str, timeout: Duration, tls: Option<&Tls>) -> io::Result<Hello> {
    let greeting = Greeting::of_unknown_peer(ReplicaId(0), Purpose::Identify, "");
    exchange(&greeting, address, timeout, tls).map_err(io::Error::other)
}

/// Asks the replica at `address`, a `host:port`, to let `newcomer` into its group. Any member will do. Returns the replica
/// that has answered once the newcomer is a member. If the replicas speak TLS, it needs certificates.
///
/// # Errors
/// If nobody answers within `timeout`, or the group does not accept it.
pub fn ask_to_join(
    address: &str,
    newcomer: &Newcomer,
    timeout: Duration,
    tls: Option<&Tls>,
) -> Result<Hello, JoinError> {
    let witness = newcomer.witness;
    let purpose = Purpose::Join { witness };
    let greeting = Greeting::of_unknown_peer(newcomer.replica, purpose, &newcomer.address);
    exchange(&greeting, address, timeout, tls)
}

fn exchange(
    greeting: &Greeting,
    address: &str,
    timeout: Duration,
    tls: Option<&Tls>,
) -> Result<Hello, JoinError> {
    let dialed = Dialed::greet(greeting, address, timeout, tls);
    dialed.map(|(hello, _)| hello)
}
