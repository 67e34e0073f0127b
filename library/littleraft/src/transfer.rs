//! Leadership transfers, which a follower forwards to its leader.

use std::io::ErrorKind;

use littleraft_core::{Codec, ReplicaId};
use littleraft_engine::error::TransferError;
use littleraft_engine::pending::{Pending, Responder};
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{EngineInput, TransferRequest};
use littleraft_node::Status;

use crate::client::request::{Failure, Request, decode_response};
use crate::replica::Replica;

impl<M: RawStateMachine> Replica<M> {
    /// Transfers leadership to `to`, or to the most up-to-date voter if `to` is `None`, and returns
    /// the id of the new leader. Proposals are delayed during the transfer.
    ///
    /// A follower forwards the request to the leader, which requires
    /// [`Cluster::request`](crate::Cluster::request).
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let [replica, _second, _third] = three(&MemoryCluster::new());
    /// # replica.propose(1).wait()?;
    /// while let Err(error) = replica.transfer_leadership(Some(ReplicaId(2))).wait() {
    ///     println!("retrying after: {error}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an error if this replica cannot reach a leader, if the target is not eligible, or if
    /// no other replica has become the leader after two election timeouts.
    pub fn transfer_leadership(&self, to: Option<ReplicaId>) -> Pending<ReplicaId, TransferError> {
        let ((answer, pending), status) = (Responder::new(), self.status());
        let request = TransferRequest { to, answer };
        match (status.leader, check_target(&status, to)) {
            (None, _) => request
                .answer
                .send(Err(TransferError::NotLeader { leader: None })),
            (_, Err(error)) => request.answer.send(Err(error)),
            (Some(leader), _) if leader != status.id => {
                self.forward_transfer(&status, leader, request)
            }
            _ => self
                .runtime()
                .input(EngineInput::TransferLeadership(request)),
        }
        pending
    }

    /// A former leader forwards the request again. That ends, because each hop has a higher term.
    fn forward_transfer(&self, status: &Status, leader: ReplicaId, request: TransferRequest) {
        // The leader needs up to two election timeouts.
        let timeout = 4 * status.election_timeout;
        let (instance, to) = (status.membership().instance, request.to);
        let encoded = Request::Transfer { instance, to }.encode_with(timeout);
        let not_sent = TransferError::NotLeader {
            leader: Some(leader),
        };
        let reply = move |response: std::io::Result<_>| {
            request
                .answer
                .send(match response.and_then(decode_response) {
                    Ok(Ok(leader)) => {
                        ReplicaId::from_bytes(leader).or(Err(TransferError::TimedOut))
                    }
                    Ok(Err(Failure::Unknown(_))) => Err(TransferError::TimedOut),
                    Ok(Err(_)) => Err(not_sent),
                    Err(error) => Err(match error.kind() {
                        ErrorKind::ConnectionRefused | ErrorKind::Unsupported => not_sent,
                        _ => TransferError::TimedOut,
                    }),
                });
        };
        self.runtime()
            .request(leader, encoded, timeout, Box::new(reply));
    }
}

/// Checks that leadership can be transferred to `to`, or to any other member if it is `None`.
fn check_target(status: &Status, to: Option<ReplicaId>) -> Result<(), TransferError> {
    let members = status.membership();
    match to {
        Some(id) if members.is_witness(id) => Err(TransferError::Witness { id }),
        Some(id) if !members.is_voter(id) => Err(TransferError::NotAVoter { id }),
        None if members
            .voters()
            .filter(|id| !members.is_witness(*id))
            .count()
            < 2 =>
        {
            Err(TransferError::NoOtherCandidate)
        }
        _ => Ok(()),
    }
}
