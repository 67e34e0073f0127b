//! The requests that a node sends to its peers to find its cluster, and for a repair.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{Codec, Member, Membership};
use littleraft_node::{Demotion, PeerReply, Peers, RepairError};

use crate::client::request::{Failure, Request, after, decode_response};
use crate::transport::Requester;

/// The time after which an unresponsive replica is considered down.
const PROBE: Duration = Duration::from_secs(2);
/// The longest time that a peer may spend on a request that needs a quorum.
const ATTEMPT: Duration = Duration::from_secs(5);
/// The additional time that the response may take in transit.
const TRANSIT: Duration = Duration::from_millis(500);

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

    /// Makes one attempt at an idempotent request.
    fn call(&self, peer: &Member, request: &Request, time: Duration) -> Result<Bytes, RepairError> {
        let response = self
            .0
            .call(&peer.address, request.encode_with(time), time + TRANSIT);
        let waiting = |text| RepairError::Waiting(format!("{}: {text}", peer.address));
        match response.and_then(decode_response) {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(Failure::Rejected(text))) => Err(RepairError::Rejected(text)),
            Ok(Err(failure)) => Err(waiting(failure.to_string())),
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                Err(RepairError::Rejected(error.to_string()))
            }
            Err(error) => Err(waiting(error.to_string())),
        }
    }
}

impl Peers for RemotePeers {
    fn peer_info(&self, peer: &Member) -> Result<PeerReply, RepairError> {
        let reply = self.call(peer, &Request::PeerInfo, PROBE)?;
        PeerReply::from_bytes(reply).map_err(|error| RepairError::Waiting(error.to_string()))
    }

    fn members(&self, peer: &Member) -> Option<Membership> {
        Codec::from_bytes(self.call(peer, &Request::Members, ATTEMPT).ok()?).ok()
    }

    fn demote(&self, peer: &Member, demotion: &Demotion) -> Result<(), RepairError> {
        let request = Request::Demote(demotion.clone());
        self.call(peer, &request, ATTEMPT).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use littleraft_core::Message;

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
        let peers = RemotePeers(Requester::new(DistantFollower));
        assert!(peers.members(&Member::voter(1, "a")).is_some());
    }
}
