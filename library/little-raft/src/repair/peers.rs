//! The requests that a stopped member sends to its peers.

use std::io::{self, Read};
use std::time::Duration;

use little_raft_core::{Identity, Member, Membership, SnapshotMeta};

use super::HealError;
use super::requests::PROBE;
use crate::client::BlockingClient;
use crate::client::blocking::{after, read};
use crate::client::request::{Demotion, Failure, PeerReply, Request};
use crate::client::router::{TRANSIT, decode_response};
use crate::transport::Requester;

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
pub struct RemotePeers(pub(crate) Requester);

impl RemotePeers {
    /// A timeout for [`probe`](Self::probe) that covers a new connection on a slow network.
    pub const SLOW_PROBE: Duration = Duration::from_secs(10);

    /// Connects over TCP, without TLS.
    #[cfg(all(feature = "internals", feature = "net"))]
    pub fn tcp() -> Self {
        Self(Requester::new(crate::transport::TcpCluster::new(
            Vec::new(),
            None,
        )))
    }

    /// Connects over TCP, with TLS.
    #[cfg(all(feature = "internals", feature = "tls"))]
    pub fn tls(tls: little_raft_net::Tls) -> Self {
        Self(Requester::new(crate::transport::TcpCluster::new(
            Vec::new(),
            Some(tls),
        )))
    }

    /// Queries all addresses concurrently, and returns the replies that arrive in time.
    pub fn probe<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a String>,
        timeout: Duration,
    ) -> Vec<PeerReply> {
        let request = Request::PeerInfo.encode_with(PROBE, None);
        let addresses = addresses.into_iter().map(String::as_str);
        let responses = self
            .0
            .broadcast(addresses, &request, PROBE + TRANSIT, after(timeout));
        let decode = |response| read(decode_response(response).ok()?.ok()?).ok();
        responses.into_iter().filter_map(decode).collect()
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
