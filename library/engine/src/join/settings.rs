//! The settings with which a replica finds its cluster.

use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{Member, ReplicaId};

use crate::identity::token_hash;

/// Returns the reason why no new cluster may be bootstrapped, if there is one.
pub type BootstrapCheck = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The settings with which a replica finds its cluster. Once it has one, only its id and the
/// addresses matter.
#[derive(Clone)]
pub struct Settings {
    /// The replica's id.
    pub id: ReplicaId,
    /// Its peer address.
    pub address: String,
    /// The cluster token.
    pub token: String,
    /// What the replica may do if no cluster lists it.
    pub mode: Mode,
    /// The configured members.
    pub members: Vec<Member>,
    /// Further addresses of members.
    pub join_at: Vec<String>,
    /// The only cluster that the replica may join.
    pub cluster: Option<u64>,
    /// Whether the founder's existing state becomes the initial state of the cluster.
    pub imports: bool,
    /// The application's condition for bootstrapping a new cluster.
    pub check: Option<BootstrapCheck>,
    /// How long a request without a timeout of its own waits for the replica to join.
    pub timeout: Duration,
}

littleraft_core::impl_debug!(Settings { id, address, mode });

/// What a replica may do if no cluster lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Bootstrap a cluster with the configured members.
    Bootstrap,
    /// Add itself to the cluster at the configured addresses.
    Join,
    /// Wait to be given the initial members, or to be added.
    Idle,
}

impl Settings {
    /// Returns the hash of the token, unless the replica joins without one.
    pub fn token_hash(&self) -> Option<u64> {
        let is_omitted = self.mode == Mode::Join && self.token.is_empty();
        (!is_omitted).then(|| token_hash(&self.token))
    }
}
