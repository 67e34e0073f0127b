//! Sends the requests of the clients and the operator to replicas.

use std::time::Duration;

use littleraft::internal::member_change;
use littleraft::membership::ReplicaId;
use littleraft_core::{Change, Member};

use super::World;
use crate::addresses::address;
use crate::clients::submission::Submission;
use crate::clients::{Operation, QUERY};
use crate::host::process::each;
use crate::operator::{PendingChange, Transfer};
use crate::state_machine::Simulated;
use crate::state_machine::ledger::Incarnation;
use crate::state_machine::probe::{FOREIGN_TAG, tagged};

impl<M: Simulated> World<'_, M> {
    /// Captures the current state of a replica, or returns `None` if it does not serve clients.
    pub(crate) fn submission(&self, id: u64) -> Option<Submission> {
        let host = self.hosts.get(&id)?;
        let running = host.running.as_ref();
        if !self.serves_clients(id) || host.setup.is_witness {
            return None;
        }
        Some(Submission {
            incarnation: Incarnation { id, number: host.incarnation },
            at: host.clock.read(self.now),
            timeout: host.setup.config.timeout,
            installs: running.map_or(0, |running| running.installs),
            term: running.map_or(0, |running| running.raft().term()),
            required_term: None,
        })
    }

    /// Sends a random client request to this replica, if it is running.
    pub(crate) fn send_request_to(&mut self, id: u64) {
        if let Some(submission) = self.submission(id) {
            self.with_replica(id, |world, replica| {
                world.clients.send_request(
                    replica,
                    &mut world.random,
                    submission,
                    world.application.workload,
                )
            });
        } else if self.serves_clients(id) && self.random.chance_permille(100) {
            // A witness serves only leader queries.
            let query = self.with_process(
                id,
                |process| each!(&process.replica, replica => replica.query_leader(QUERY)),
            );
            if let Some(query) = query {
                let operation = Operation::Query(self.clients.committed, query);
                self.clients.pending.push(operation);
            }
        }
    }

    pub(crate) fn request_read(&mut self, id: u64) {
        self.with_replica(id, |world, replica| world.clients.read_linearizable(replica));
    }

    pub(crate) fn request_command(&mut self, id: u64) {
        if let Some(submission) = self.submission(id) {
            self.submit_command(submission);
        }
    }

    pub(crate) fn submit_command(&mut self, submission: Submission) {
        self.with_replica(submission.incarnation.id, |world, replica| {
            world.clients.request_command(
                replica,
                &mut world.random,
                submission,
                world.application.workload,
            )
        });
    }

    /// Proposes a command that the ledger does not record.
    pub(crate) fn propose_foreign(&mut self, id: u64) {
        let command = tagged(FOREIGN_TAG, &(self.application.workload)(&mut self.random));
        self.with_replica(id, |_, replica| drop(replica.propose(command)));
    }

    pub(crate) fn propose_change(
        &mut self,
        by: u64,
        changes: Vec<Change>,
        if_version: Option<u64>,
    ) {
        let replaces = changes
            .iter()
            .any(|change| matches!(change, Change::Add(new) if new.replaces.is_some()));
        let mut change = member_change(changes).timeout(Duration::from_secs(5));
        if let Some(version) = if_version {
            change = change.if_version(version);
        }
        if self.random.chance_permille(300) {
            change = change.no_wait_for_promotion();
        }
        let pending = self.with_process(
            by,
            |process| each!(&process.replica, replica => replica.change_members(change)),
        );
        if let Some(pending) = pending {
            self.operator.changes.push(PendingChange { if_version, replaces, pending });
        }
    }

    /// Returns the change that adds this replica as a voter.
    pub(crate) fn addition_of(&self, id: u64) -> Change {
        Change::Add(Member {
            witness: self.hosts[&id].setup.is_witness,
            ..Member::voter(id, address(id))
        })
    }

    /// Requests a leadership transfer on this replica, possibly to an ineligible target.
    pub(crate) fn transfer_leadership(&mut self, id: u64) {
        let mut others: Vec<u64> = self.members();
        others.retain(|other| *other != id);
        let is_named = !others.is_empty() && self.random.chance_permille(500);
        let to = is_named.then(|| ReplicaId(self.random.pick(&others)));
        self.request_transfer(id, to);
    }

    /// Requests a transfer, and records what is needed to check its result.
    pub(crate) fn request_transfer(&mut self, id: u64, to: Option<ReplicaId>) {
        let term = self.leaders.keys().next_back().copied().unwrap_or(0);
        let former_leader = self.claims_leadership(id).then_some(id);
        let pending = self.with_process(
            id,
            |process| each!(&process.replica, replica => replica.transfer_leadership(to)),
        );
        if let Some(pending) = pending {
            self.operator.transfers.push(Transfer { former_leader, term, pending });
        }
    }
}
