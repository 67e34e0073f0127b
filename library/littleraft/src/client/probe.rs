//! Read-only requests that an application sends to its replica's peers.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{Codec, Member};
use littleraft_engine::identity::token_hash;
use littleraft_node::PeerReply;

use super::request::{Request, after, decode_response};
use crate::transport::{Cluster, Requester};

/// Queries other replicas, for example before the local replica has started. Its methods block,
/// send one request to all addresses concurrently, and never change the cluster.
#[derive(Clone)]
pub struct PeerProbe(Requester);

impl PeerProbe {
    /// Creates a probe that uses [`Cluster::request`]. It never [starts](Cluster::start) the
    /// transport.
    pub fn new(cluster: impl Cluster) -> Self {
        Self(Requester::new(cluster))
    }

    /// Returns the status of each replica that responds in time, which does not require a quorum.
    pub fn status(&self, addresses: &[String], timeout: Duration) -> Vec<RemoteStatus> {
        let replies = self.broadcast(addresses, &Request::PeerInfo, timeout);
        let replies = replies.filter_map(|reply| PeerReply::from_bytes(reply).ok());
        let convert = |reply: PeerReply| RemoteStatus {
            cluster: reply.cluster,
            has_leader: reply.has_leader,
            applied: reply.applied,
            members: reply.members,
            token_hash: reply.token_hash,
        };
        replies.map(convert).collect()
    }

    /// Waits until one of the replicas has applied all committed membership changes, and returns
    /// whether one has done so in time. A witness never does.
    pub fn read_barrier(&self, addresses: &[String], timeout: Duration) -> bool {
        let mut replies = self.broadcast(addresses, &Request::Members, timeout);
        replies.next().is_some()
    }

    /// Returns the successful responses as they arrive.
    fn broadcast(
        &self,
        addresses: &[String],
        request: &Request,
        timeout: Duration,
    ) -> impl Iterator<Item = Bytes> {
        let addresses = addresses.iter().map(String::as_str);
        let request = request.encode_with(timeout);
        let responses = self
            .0
            .broadcast(addresses, request, timeout, after(timeout));
        responses.filter_map(|response| decode_response(response).ok()?.ok())
    }
}

impl fmt::Debug for PeerProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerProbe").finish_non_exhaustive()
    }
}

/// A summary of another replica's [`Status`](crate::status::Status), from [`PeerProbe::status`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteStatus {
    /// The id of the cluster.
    pub cluster: u64,
    /// Whether the replica has a leader.
    pub has_leader: bool,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The latest membership, which may be uncommitted.
    pub members: Vec<Member>,
    token_hash: Option<u64>,
}

impl RemoteStatus {
    /// Returns whether the replica's cluster has this
    /// [token](crate::config::BootstrapOptions::token), or `None` if the replica is joining and has
    /// not received one.
    pub fn has_token(&self, token: &str) -> Option<bool> {
        Some(self.token_hash? == token_hash(token))
    }
}
