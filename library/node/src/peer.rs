//! What a node that has no engine exchanges with its peers.

use std::time::Duration;

use littleraft_core::{InstanceId, LogId, Member, Membership, ReplicaId, codec_struct};

use crate::status::Status;

/// A timeout for querying a peer that covers a new connection on a slow network.
pub const SLOW_PROBE: Duration = Duration::from_secs(10);

/// A running replica's description of itself and its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerReply {
    /// The cluster id.
    pub cluster: u64,
    /// The committed instance id.
    pub instance: Option<InstanceId>,
    /// The token hash of the peer's cluster, or else of its settings. It is `None` if the peer
    /// is joining without a token.
    pub token_hash: Option<u64>,
    /// Whether the peer has a leader.
    pub has_leader: bool,
    /// The members.
    pub members: Vec<Member>,
    /// The index of the last entry that the peer has applied.
    pub applied: u64,
}

impl PeerReply {
    /// Describes the replica that has this status.
    pub fn new(status: &Status) -> Self {
        Self {
            cluster: status.cluster_id,
            instance: status.instance,
            token_hash: status.token_hash,
            has_leader: status.leader.is_some(),
            members: status.members.to_vec(),
            applied: status.applied,
        }
    }
}

codec_struct! {
    PeerReply { cluster, instance, token_hash, members, has_leader, applied }
}

/// A stopped member's request to be demoted to learner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demotion {
    /// The id of the member's cluster.
    pub cluster: u64,
    /// The id of the member.
    pub id: ReplicaId,
    /// The instance id in the member's member file.
    pub instance: Option<InstanceId>,
    /// The position of the member's last intact log entry.
    pub last: LogId,
}

impl Demotion {
    /// Returns whether the request was sent to the instance with this committed membership. If not,
    /// the member may have the only remaining copy of another cluster's data.
    ///
    /// The member's directory need not be the bound one, because an old volume may have returned.
    pub fn is_for(&self, members: &Membership) -> bool {
        self.instance.is_none() || self.instance == members.instance
    }
}

codec_struct! {
    Demotion { cluster, id, instance, last }
}
