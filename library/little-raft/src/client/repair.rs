//! The requests that a node sends to its peers while it has no engine.

use std::time::Duration;

use little_raft_core::{Codec, Member, Membership};
use little_raft_node::{Demotion, PeerReply, Peers, RepairError};

use crate::client::blocking::{BlockingClient, TRANSIT, after, decode_response};
use crate::client::request::{Failure, Request};
use crate::transport::Requester;

/// The time after which an unresponsive replica is considered down.
const PROBE: Duration = Duration::from_secs(2);

/// The peers that are reachable through a transport.
#[derive(Clone)]
pub(crate) struct RemotePeers(pub(crate) Requester);

impl RemotePeers {
    /// Queries all addresses concurrently, and returns the replies that arrive in time.
    pub(crate) fn probe<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a String>,
        timeout: Duration,
    ) -> Vec<PeerReply> {
        let request = Request::PeerInfo.encode_with(PROBE);
        let addresses = addresses.into_iter().map(String::as_str);
        let responses = self
            .0
            .broadcast(addresses, request, PROBE + TRANSIT, after(timeout));
        let decode = |response| Codec::from_bytes(decode_response(response).ok()?.ok()?).ok();
        responses.filter_map(decode).collect()
    }

    fn client(&self, peer: &Member) -> BlockingClient {
        BlockingClient::for_peer(self.0.clone(), &peer.address)
    }
}

impl Peers for RemotePeers {
    fn peer_info(&self, peer: &Member) -> Result<PeerReply, RepairError> {
        Ok(self.client(peer).peer_info()?)
    }

    fn members(&self, peer: &Member) -> Option<Membership> {
        self.client(peer).committed_members()
    }

    fn demote(&self, peer: &Member, demotion: &Demotion) -> Result<(), RepairError> {
        Ok(self.client(peer).demote(demotion)?)
    }
}

impl From<Failure> for RepairError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Rejected(text) => Self::Rejected(text),
            other => Self::Waiting(other.to_string()),
        }
    }
}

impl BlockingClient {
    /// Returns a client for idempotent requests to one peer.
    pub(crate) fn for_peer(requester: Requester, address: &str) -> Self {
        let address = address.into();
        Self { requester, address }
    }

    /// Requests that the cluster demote this member to learner, and waits until that is committed.
    pub(crate) fn demote(&self, demotion: &Demotion) -> Result<(), Failure> {
        let request = Request::Demote(demotion.clone());
        self.call(&request, after(Duration::MAX)).map(drop)
    }

    /// Fetches the description of one replica, without retrying.
    pub(crate) fn peer_info(&self) -> Result<PeerReply, Failure> {
        let reply = self.call(&Request::PeerInfo, after(PROBE))?;
        PeerReply::from_bytes(reply).map_err(|error| Failure::Transient(error.to_string()))
    }

    /// Returns the committed membership, which the replica sends only after a read barrier.
    pub(crate) fn committed_members(&self) -> Option<Membership> {
        let reply = self.call(&Request::Members, after(Duration::MAX));
        Codec::from_bytes(reply.ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use bytes::Bytes;
    use little_raft_core::Message;

    use super::*;
    use crate::transport::{Cluster, Inbox, Reply};

    /// A follower at a round-trip time of 1 s. The request and its read barrier take three.
    struct DistantFollower;

    impl Cluster for DistantFollower {
        fn start(&mut self, _: Inbox) -> io::Result<()> {
            Ok(())
        }

        fn send(&self, _: &str, _: Box<Message>) {}

        fn max_message_bytes(&self) -> usize {
            usize::MAX
        }

        fn request(&self, _: &str, _: Bytes, timeout: Duration, reply: Reply) {
            if timeout <= Duration::from_secs(3) {
                return reply(Err(io::ErrorKind::TimedOut.into()));
            }
            reply(Ok(
                Ok::<_, Failure>(Membership::default().to_bytes()).to_bytes()
            ));
        }
    }

    #[test]
    fn distant_follower_counts_as_caught_up() {
        assert!(
            BlockingClient::for_peer(Requester::new(DistantFollower), "a")
                .committed_members()
                .is_some()
        );
    }
}
