//! Leadership transfers, which a follower forwards to its leader.

use littleraft_core::ReplicaId;
use littleraft_engine::error::{TransferError, Unavailable};
use littleraft_engine::pending::{Pending, Responder};
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{EngineInput, TransferRequest};

use crate::replica::Replica;
use crate::status::Status;

impl<M: RawStateMachine> Replica<M> {
    /// Transfers leadership to `to`, or to the most up-to-date voter if `to` is `None`, and returns
    /// the id of the new leader. Proposals are delayed during the transfer.
    /// A follower forwards the request to the leader.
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
    /// Returns an error if this replica has no leader, if the target is not eligible, or if
    /// no other replica has become the leader after two or three election timeouts.
    pub fn transfer_leadership(&self, to: Option<ReplicaId>) -> Pending<ReplicaId, TransferError> {
        let ((answer, pending), status) = (Responder::new(), self.status());
        let request = TransferRequest { to, answer };
        match check_target(&status, to) {
            Ok(()) => self
                .runtime()
                .input(EngineInput::TransferLeadership(request)),
            Err(error) => request.answer.send(Err(error)),
        }
        pending
    }
}

/// Checks that leadership can be transferred to `to`, or to any other member if it is `None`.
fn check_target(status: &Status, to: Option<ReplicaId>) -> Result<(), TransferError> {
    let members = status.membership();
    let candidates = members.voters().filter(|id| !members.is_witness(*id));
    let problem = match to {
        _ if status.leader.is_none() => return Err(Unavailable::NoLeader.into()),
        Some(id) if members.is_witness(id) => format!(
            "replica {id} is a witness and cannot become leader; choose a voter that is a full \
             replica"
        ),
        Some(id) if !members.is_voter(id) => format!(
            "replica {id} is not a voter and cannot become leader; choose a voter, or promote it \
             first"
        ),
        None if candidates.count() < 2 => {
            "no other replica is eligible to become leader; add or promote a voter first".into()
        }
        _ => return Ok(()),
    };
    Err(TransferError::Invalid(problem))
}
