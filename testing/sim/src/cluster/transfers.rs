//! Leadership transfers.

use std::fmt::Debug;

use littleraft::Pending;
use littleraft::error::TransferError;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;

use super::process::each;
use super::world::World;

/// A pending leadership transfer, with the replica that received the request if that is the leader.
pub(super) type Transfer = (Option<u64>, Pending<ReplicaId, TransferError>);

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Requests a leadership transfer on this replica, possibly to an ineligible target.
    pub(super) fn transfer_leadership(&mut self, id: u64) {
        // A leader that has been deposed may learn of its successor before it handles the request.
        let latest = self.leaders.values().next_back();
        let leader = Some(id).filter(|id| self.claims_leadership(*id) && latest == Some(id));
        let mut others: Vec<u64> = self.members();
        others.retain(|other| *other != id);
        let is_named = !others.is_empty() && self.random.chance(500);
        let to = is_named.then(|| ReplicaId(self.random.pick(&others)));
        self.request_transfer(id, to, leader);
    }

    /// Requests a transfer, which must not report `former` as the successor.
    pub(super) fn request_transfer(&mut self, id: u64, to: Option<ReplicaId>, former: Option<u64>) {
        let pending = self.with_process(
            id,
            |process| each!(&process.replica, replica => replica.transfer_leadership(to)),
        );
        self.operator
            .transfers
            .extend(pending.map(|pending| (former, pending)));
    }

    /// Checks all completed transfers. The reported successor must be a different replica that has
    /// actually been leader.
    pub(super) fn poll_transfers(&mut self) {
        let all = std::mem::take(&mut self.operator.transfers).into_iter();
        let (ended, open): (Vec<_>, Vec<_>) = all.partition(|(_, pending)| pending.is_ready());
        self.operator.transfers = open;
        for (former, pending) in ended {
            let Ok(leader) = pending.wait() else { continue };
            self.reach("leadership transfer completed");
            let leads = self.leaders.values().any(|known| *known == leader.0);
            if !leads || Some(leader.0) == former {
                let text = format!(
                    "replica {leader} was reported as the successor of {former:?}, but did not take over"
                );
                self.violate("valid leader", text);
            }
        }
    }
}
