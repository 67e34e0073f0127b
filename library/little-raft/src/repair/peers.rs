//! The requests that a stopped member sends to its peers.

use std::io::{self, Read};
use std::sync::Arc;

use crate::client::request::PeerReply;
use little_raft_core::{Identity, Member, Membership, SnapshotMeta};

use super::HealError;
use crate::client::BlockingClient;
use crate::client::request::{Demotion, Failure};
use crate::transport::Cluster;

/// Access to the other members. Each method makes one attempt, and fails with
/// [`HealError::Waiting`] if a retry may succeed.
#[allow(clippy::missing_errors_doc)]
pub trait Peers {
    /// Returns the peer's description of itself.
    fn peer_info(&self, peer: &Member) -> Result<PeerReply, HealError>;

    /// Returns the committed membership, provided that the peer has applied all entries that were
    /// committed before this call.
    fn members(&self, peer: &Member) -> Option<Membership>;

    /// Requests a demotion through the peer, and succeeds once it is committed.
    fn demote(&self, peer: &Member, demotion: &Demotion) -> Result<(), HealError>;

    /// Starts downloading a snapshot that covers at least `index_min`, on behalf of `own`.
    fn download(&self, peer: &Member, own: &Identity, index_min: u64) -> io::Result<Snapshot>;
}

/// The metadata and the contents of a peer's snapshot.
type Snapshot = (SnapshotMeta, Box<dyn Read>);

/// The peers that are reachable through a transport.
#[derive(Clone)]
pub struct RemotePeers(pub(crate) Arc<dyn Cluster>);

impl RemotePeers {
    /// Connects over TCP, without TLS.
    #[cfg(feature = "internals")]
    pub fn tcp() -> Self {
        Self(Arc::new(crate::builtin::Dialer::default()))
    }

    /// Connects over TCP, with TLS.
    #[cfg(all(feature = "internals", feature = "tls"))]
    pub fn tls(tls: little_raft_net::Tls) -> Self {
        Self(Arc::new(crate::builtin::Dialer::new(Some(tls))))
    }

    fn client(&self, peer: &Member) -> BlockingClient {
        BlockingClient::for_peer(self.0.clone(), &peer.address)
    }
}

impl Peers for RemotePeers {
    fn peer_info(&self, peer: &Member) -> Result<PeerReply, HealError> {
        Ok(self.client(peer).peer_info()?)
    }

    fn members(&self, peer: &Member) -> Option<Membership> {
        self.client(peer).committed_members()
    }

    fn demote(&self, peer: &Member, demotion: &Demotion) -> Result<(), HealError> {
        Ok(self.client(peer).demote(demotion)?)
    }

    fn download(&self, peer: &Member, own: &Identity, index_min: u64) -> io::Result<Snapshot> {
        let (meta, download) = self.client(peer).download(own, index_min)?;
        Ok((meta, Box::new(download)))
    }
}

impl From<Failure> for HealError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Rejected(text) => Self::Rejected(text),
            other => Self::Waiting(other.to_string()),
        }
    }
}

/// Checks that a peer can provide a state that includes the entry at `index`.
pub(super) fn check_source(peer_info: &PeerReply, index: u64) -> Result<(), HealError> {
    if peer_info.applied < index {
        return Err(HealError::Waiting(format!(
            "it has not applied entry {index}"
        )));
    }
    Ok(())
}
