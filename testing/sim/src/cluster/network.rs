//! Replica addresses. A message goes to the address that the sender's engine has chosen. One replica
//! may move to a new address, two replicas may swap addresses, or a majority may move at once.

use std::collections::BTreeMap;
use std::fmt::Debug;

use littleraft::Pending;
use littleraft::cluster::{Membership, Message};
use littleraft::error::MembersError;
use littleraft::raw::RawStateMachine;
use littleraft_core::Change;
use littleraft_engine::{ChangeRequest, EngineInput, Responder, check_expected, may_be_expected};

use super::any_replica::AnyReplica;
use super::fault::Fault;
use super::world::{SimEvent, World, address};
use crate::clock::MILLI;

/// Faults that can remove a member permanently.
const DESTRUCTIVE: [Fault; 4] = [Fault::Members, Fault::Wipe, Fault::Rot, Fault::LostMajority];

/// The addresses at which the replicas listen.
#[derive(Default)]
pub(super) struct Network {
    /// The replicas that have moved.
    moved: BTreeMap<u64, String>,
    /// The number of new addresses assigned by moves.
    new_addresses: u64,
}

/// A replica that has requested to join and has not started yet.
pub(super) struct Joining {
    id: u64,
    contact: u64,
    pending: Pending<Membership, MembersError>,
}

impl Network {
    /// Returns the address at which a replica currently listens.
    pub(super) fn address_of(&self, id: u64) -> String {
        self.moved.get(&id).cloned().unwrap_or_else(|| address(id))
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn has_addresses(&self) -> bool {
        self.faults.allows(Fault::Move)
    }

    /// Returns the host that receives a message from `sender`. Unless replicas can move, every
    /// address of a replica is an alias for its host, so that wrong ones can be recorded freely.
    pub(super) fn recipient(&self, sender: &AnyReplica<M>, message: &Message) -> Option<u64> {
        let address = sender.destination(message)?;
        let listens = |id: &u64| match self.network.moved.get(id) {
            Some(moved) => *moved == address,
            None => {
                address
                    .strip_prefix("replica ")
                    .and_then(|it| it.parse().ok())
                    == Some(*id)
            }
        };
        if self.has_addresses() {
            self.hosts.keys().copied().find(listens)
        } else {
            Some(message.to.0)
        }
    }

    /// Pairs each message with its recipient.
    pub(super) fn route(
        &self,
        sender: &AnyReplica<M>,
        messages: Vec<Message>,
    ) -> Vec<(u64, Message)> {
        let route = |message| Some((self.recipient(sender, &message)?, message));
        messages.into_iter().filter_map(route).collect()
    }

    /// Sends the messages of a running replica.
    pub(super) fn send_from(&mut self, id: u64, messages: Vec<Message>) {
        let sender = self.hosts[&id].running.as_ref();
        for (to, message) in sender.map_or(Vec::new(), |it| self.route(it, messages)) {
            self.send(to, message);
        }
    }

    /// Returns a member whose address is outdated in the membership of a running member.
    pub(super) fn misplaced(&self) -> Option<u64> {
        if !self.has_addresses() {
            return None;
        }
        let members = self.members();
        let running = members
            .iter()
            .filter_map(|id| self.hosts[id].running.as_ref());
        let mut recorded = running.flat_map(|running| &running.membership().members);
        let misplaced = recorded.find(|it| self.network.address_of(it.id.0) != it.address);
        misplaced.map(|member| member.id.0)
    }

    /// Returns whether a fault must be postponed until all address changes are recorded in the
    /// membership. Before then, the fault could remove the only member that all the other members
    /// can still reach.
    pub(super) fn must_wait(&self, fault: Fault) -> bool {
        DESTRUCTIVE.contains(&fault) && self.may_lose_contact()
    }

    /// Returns whether some members may depend on one particular member to find each other.
    pub(super) fn may_lose_contact(&self) -> bool {
        self.has_addresses() && (self.members().is_empty() || self.misplaced().is_some())
    }

    /// Returns whether all members are running and have the same durable membership.
    fn know_each_other(&self, members: &[u64]) -> bool {
        let version = |id: &u64| {
            let raft = self.hosts[id].running.as_ref()?.raft();
            let settled = raft.settled_membership()?;
            // Wait for pending promotions, because a promoted learner may replace the only member
            // that does not move.
            let is_complete = !settled
                .members
                .iter()
                .any(|member| member.promote_when_caught_up);
            (raft.durable() >= raft.committed() && is_complete).then_some(settled.version)
        };
        let mut versions = members.iter().map(version);
        let first = versions.next().flatten();
        first.is_some() && versions.all(|version| version == first)
    }

    /// Restarts replicas at different addresses. Each move must be recorded in the membership
    /// before the next move starts, because a replica that is offline while all its peers move
    /// cannot find them again.
    pub(super) fn move_to_other_addresses(&mut self, id: u64) {
        let members = self.members();
        let is_whole = self.data_loss.is_none()
            && self.changes.is_empty()
            && self.joins.is_empty()
            && self.know_each_other(&members);
        if !is_whole || !members.contains(&id) || self.misplaced().is_some() {
            return;
        }
        let others: Vec<u64> = members
            .iter()
            .copied()
            .filter(|other| *other != id)
            .collect();
        let moving = match self.random.below(3) {
            0 if !others.is_empty() => {
                let other = self.random.pick(&others);
                let [ours, theirs] = [id, other].map(|id| self.network.address_of(id));
                self.network.moved.extend([(id, theirs), (other, ours)]);
                self.reach("two replicas swapped addresses");
                vec![id, other]
            }
            1 if others.len() >= 2 => {
                self.reach("all replicas but one moved at once");
                others
            }
            _ => vec![id],
        };
        let is_swap = moving.len() == 2 && moving[0] == id;
        for id in moving {
            if !is_swap {
                self.network.new_addresses += 1;
                let new = format!("new place {}", self.network.new_addresses);
                self.network.moved.insert(id, new);
            }
            self.kill(id);
        }
    }

    /// Makes a new replica join the cluster through the member `contact`. The new replica starts
    /// once it has been added.
    pub(super) fn join_at(&mut self, contact: u64) {
        let members = self.members();
        if self.data_loss.is_some() || !members.contains(&contact) || members.len() >= 6 {
            return;
        }
        let is_witness = self.is_next_a_witness();
        let new = self
            .hosts
            .keys()
            .last()
            .expect("at least one replica should exist")
            + 1;
        self.add_replica(new, Vec::new(), is_witness);
        self.request_join(new, contact);
    }

    fn request_join(&mut self, id: u64, contact: u64) {
        let Change::Add(joiner) = self.joining(id) else {
            unreachable!("`joining` returns `Change::Add`");
        };
        let (answer, pending) = Responder::new();
        let request = ChangeRequest {
            changes: vec![Change::Add(joiner)],
            if_version: None,
            timeout: littleraft_engine::JOIN_TIMEOUT,
            awaits_voters: false,
            answer,
        };
        self.joins.push(Joining {
            id,
            contact,
            pending,
        });
        self.give(contact, EngineInput::ChangeMembers(Box::new(request)));
    }

    /// Starts the replicas that were accepted, and retries failed join requests as an operator
    /// would.
    pub(super) fn poll_joins(&mut self) {
        let all = std::mem::take(&mut self.joins).into_iter();
        let (ended, open): (Vec<_>, Vec<_>) = all.partition(|join| join.pending.is_ready());
        self.joins = open;
        for Joining {
            id,
            contact,
            pending,
        } in ended
        {
            self.last_change = self.now;
            match pending.wait() {
                Ok(_) => self.accept(id),
                Err(error) if may_be_expected(&error) && self.is_expected(id, contact) => {
                    self.reach("retried join already accepted");
                    self.accept(id);
                }
                Err(_) => self.retry_join(id),
            }
        }
    }

    fn accept(&mut self, id: u64) {
        self.reach("replica joined through a member");
        self.at(MILLI, SimEvent::Start(id));
    }

    fn is_expected(&self, id: u64, contact: u64) -> bool {
        let running = self.hosts[&contact].running.as_ref();
        let members = running.map(|running| &running.membership().members[..]);
        let Change::Add(joiner) = self.joining(id) else {
            return false;
        };
        members.and_then(|members| check_expected(members, &joiner)) == Some(Ok(()))
    }

    fn retry_join(&mut self, id: u64) {
        let members = self.members();
        let running: Vec<u64> = self
            .running()
            .filter(|other| members.contains(other))
            .collect();
        if self.data_loss.is_some() || running.is_empty() || !self.injects_faults {
            // The simulated operator stops retrying and starts the replica. If the replica had been
            // added but was never started, a real operator would have to remove it manually.
            return self.at(MILLI, SimEvent::Start(id));
        }
        let contact = self.random.pick(&running);
        self.request_join(id, contact);
    }
}
