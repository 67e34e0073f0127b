//! Replica addresses. Messages are routed with the real transport's address discovery, so replicas
//! can change their addresses. One replica may move to a new address, two replicas may swap
//! addresses, or a majority may move at once.

use std::collections::BTreeMap;
use std::fmt::Debug;

use little_raft::Pending;
use little_raft::cluster::{Membership, ReplicaId};
use little_raft::error::MembersError;
use little_raft::raw::RawStateMachine;
use little_raft_core::Change;
use little_raft_engine::{ChangeRequest, EngineInput, Responder, check_expected, may_be_expected};
use little_raft_net::{Addresses, DialOutcome, Report};

use super::fault::Fault;
use super::world::{SimEvent, World, address};
use crate::clock::MILLI;

/// Faults that can remove a member permanently.
const DESTRUCTIVE: [Fault; 4] = [Fault::Members, Fault::Wipe, Fault::Rot, Fault::LostMajority];

/// The address of each replica, and the peer addresses that each replica has stored.
#[derive(Default)]
pub(super) struct Network {
    homes: BTreeMap<u64, Endpoint>,
    /// The open connections, each with the address that was dialed.
    connections: BTreeMap<(u64, u64), String>,
    /// The number of new addresses assigned by moves.
    new_addresses: u64,
}

#[derive(Default)]
struct Endpoint {
    address: String,
    known: Addresses,
}

/// A replica that has requested to join and has not started yet.
pub(super) struct Joining {
    id: u64,
    asked: u64,
    pending: Pending<Membership, MembersError>,
}

impl Network {
    /// Returns the address at which a replica currently listens.
    pub(super) fn address_of(&self, id: u64) -> String {
        let home = self.homes.get(&id);
        home.map_or_else(|| address(id), |home| home.address.clone())
    }

    fn home(&mut self, id: u64) -> &mut Endpoint {
        let home = || Endpoint {
            address: address(id),
            ..Endpoint::default()
        };
        self.homes.entry(id).or_insert_with(home)
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    fn has_addresses(&self) -> bool {
        self.faults.allows(Fault::Move)
    }

    fn runs(&self, id: u64) -> bool {
        let host = self.hosts.get(&id);
        host.is_some_and(|host| host.running.is_some())
    }

    /// Clears the connections and the stored peer addresses of a replica that has restarted, and
    /// configures the replica with its current address.
    pub(super) fn reset_addresses(&mut self, id: u64) {
        if !self.has_addresses() {
            return;
        }
        let connections = &mut self.network.connections;
        connections.retain(|(from, to), _| *from != id && *to != id);
        let home = self.network.home(id);
        home.known = Addresses::default();
        let found = EngineInput::Found(ReplicaId(id), home.address.clone());
        self.give(id, found);
    }

    /// Returns whether `from` can reach `to`. The sender connects to all members, even those for
    /// which it has no messages. These connections are needed for address discovery, because a new
    /// learner may be the only member that all the other members can reach.
    pub(super) fn finds(&mut self, from: u64, to: u64) -> bool {
        if !self.has_addresses() {
            return true;
        }
        for member in self.look_up_members(from) {
            if member != to && member != from {
                self.connect(from, member);
            }
        }
        self.connect(from, to)
    }

    /// Connects to the other replica if necessary, and returns whether a connection exists.
    fn connect(&mut self, from: u64, to: u64) -> bool {
        if self.network.connections.contains_key(&(from, to)) && self.runs(to) {
            return true;
        }
        self.network.connections.remove(&(from, to));
        let found = self.dial(from, to).or_else(|| {
            self.ask_others(from, to);
            self.dial(from, to)
        });
        let Some(found) = found else {
            return false;
        };
        self.greet(from, to);
        let is_elsewhere = self.network.home(from).known.recorded(ReplicaId(to)) != Some(&found);
        if is_elsewhere {
            self.reach("replica discovered at an unrecorded address");
        }
        self.network.connections.insert((from, to), found.clone());
        self.give(from, EngineInput::Found(ReplicaId(to), found));
        true
    }

    /// Adopts the addresses in the membership, closes connections to outdated addresses, and
    /// returns the member IDs.
    fn look_up_members(&mut self, from: u64) -> Vec<u64> {
        let Some(running) = self.hosts.get(&from).and_then(|host| host.running.as_ref()) else {
            return Vec::new();
        };
        let members = &running.membership().members;
        let home = self.network.home(from);
        let mut moved = Vec::new();
        for member in members {
            if home.known.record(member.id, &member.address) {
                moved.push(member);
            }
        }
        for member in moved {
            let link = (from, member.id.0);
            let connections = &mut self.network.connections;
            if connections
                .get(&link)
                .is_some_and(|existing| *existing != member.address)
            {
                connections.remove(&link);
            }
        }
        members.iter().map(|member| member.id.0).collect()
    }

    fn dial(&mut self, from: u64, to: u64) -> Option<String> {
        let known = self.network.home(from).known.clone();
        let found = known.find(ReplicaId(to), |address| {
            let homes = self.network.homes.iter();
            let mut there = homes.filter(|(_, home)| home.address == address);
            let answers = |id: &u64| {
                let is_cut = [(from, *id), (*id, from)]
                    .iter()
                    .any(|link| self.cut.contains(link));
                !is_cut && self.runs(*id)
            };
            match there.find(|(id, _)| answers(id)) {
                Some((id, _)) if *id == to => DialOutcome::Wanted(()),
                Some(_) => DialOutcome::Another,
                None => DialOutcome::Nobody,
            }
        });
        found.map(|(_, address)| address)
    }

    /// Requests addresses from all reachable members when `to` cannot be found.
    fn ask_others(&mut self, from: u64, to: u64) {
        let others = self.look_up_members(from).into_iter();
        let others: Vec<u64> = others
            .filter(|other| *other != from && *other != to)
            .collect();
        for other in others {
            if self.dial(from, other).is_some() {
                self.tell_reports(from, other);
            }
        }
    }

    /// Performs the handshake, in which the dialing replica sends its own address and receives the
    /// addresses of replicas that have moved.
    fn greet(&mut self, from: u64, to: u64) {
        let report = Report {
            replica: ReplicaId(from),
            incarnation: self.hosts[&from].start,
            address: self.network.home(from).address.clone(),
        };
        self.network.home(to).known.record_address(report);
        self.tell_reports(from, to);
    }

    fn tell_reports(&mut self, from: u64, to: u64) {
        let reports = self.network.home(to).known.reports();
        let dialer = &mut self.network.home(from).known;
        for report in reports {
            if dialer.recorded(report.replica).is_some() {
                dialer.record_address(report);
            }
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
        let misplaced = recorded.find(|member| {
            let home = self.network.homes.get(&member.id.0);
            home.is_some_and(|home| home.address != member.address)
        });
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
                let ours = self.network.home(id).address.clone();
                let theirs = std::mem::replace(&mut self.network.home(other).address, ours);
                self.network.home(id).address = theirs;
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
                self.network.home(id).address = new;
            }
            self.kill(id);
        }
    }

    /// Makes a new replica join the cluster through the member `asked`. The new replica starts once
    /// it has been added.
    pub(super) fn join_at(&mut self, asked: u64) {
        let members = self.members();
        if self.data_loss.is_some() || !members.contains(&asked) || members.len() >= 6 {
            return;
        }
        let is_witness = self.draws_witness();
        let new = self
            .hosts
            .keys()
            .last()
            .expect("at least one replica should exist")
            + 1;
        self.add_replica(new, Vec::new(), is_witness);
        self.ask_to_join(new, asked);
    }

    fn ask_to_join(&mut self, id: u64, asked: u64) {
        let Change::Add(newcomer) = self.joining(id) else {
            unreachable!("`joining` returns `Change::Add`");
        };
        let (answer, pending) = Responder::new();
        let request = ChangeRequest {
            changes: vec![Change::Add(newcomer)],
            expecting: None,
            within: little_raft_engine::JOIN_TIMEOUT,
            awaits_voters: false,
            answer,
        };
        self.joins.push(Joining { id, asked, pending });
        self.give(asked, EngineInput::ChangeMembers(Box::new(request)));
    }

    /// Starts the replicas that were accepted, and retries failed join requests as an operator
    /// would.
    pub(super) fn poll_joins(&mut self) {
        let all = std::mem::take(&mut self.joins).into_iter();
        let (ended, open): (Vec<_>, Vec<_>) = all.partition(|join| join.pending.is_ready());
        self.joins = open;
        for Joining { id, asked, pending } in ended {
            self.last_change = self.now;
            match pending.wait() {
                Ok(_) => self.accept(id),
                Err(error) if may_be_expected(&error) && self.is_expected(id, asked) => {
                    self.reach("retried join already accepted");
                    self.accept(id);
                }
                Err(_) => self.ask_again(id),
            }
        }
    }

    fn accept(&mut self, id: u64) {
        self.reach("replica joined through a member");
        self.at(MILLI, SimEvent::Start(id));
    }

    fn is_expected(&self, id: u64, asked: u64) -> bool {
        let running = self.hosts[&asked].running.as_ref();
        let members = running.map(|running| &running.membership().members[..]);
        let Change::Add(newcomer) = self.joining(id) else {
            return false;
        };
        members.and_then(|members| check_expected(members, &newcomer)) == Some(Ok(()))
    }

    fn ask_again(&mut self, id: u64) {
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
        let asked = self.random.pick(&running);
        self.ask_to_join(id, asked);
    }
}
