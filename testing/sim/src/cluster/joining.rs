//! New replicas that add themselves, and processes that must not be admitted.

use std::fmt::Debug;

use littleraft::internal::{settings_hash, token_hash};
use littleraft::raw::RawStateMachine;
use littleraft_core::join::JoinRequest;
use littleraft_core::message::Body;
use littleraft_core::{Member, MemberId, Message, ReplicaId};

use super::fault::Fault;
use super::setup::{Mode, TOKEN};
use super::world::{SimEvent, World};
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

/// The interval at which the operator checks the replicas.
const INTERVAL: u64 = 250 * MILLI;
/// The time after which the operator gives a joining replica the addresses of all members.
const PATIENCE: u64 = 3 * SECOND;
/// The deadline for a new replica to become a voter.
const JOIN_NANOS: u64 = 30 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Performs the operator's periodic work.
    pub(super) fn supervise(&mut self) {
        self.initialize_any();
        self.correct_addresses();
        for (id, restart_at) in self.operator.joins.clone() {
            let members = self.members();
            // Its only contact may have been removed.
            if self.now > restart_at && !members.is_empty() && self.hosts[&id].is_joining() {
                self.operator.joins.insert(id, self.now + PATIENCE);
                self.host(id).setup.join_at = members;
                self.kill(id);
            }
        }
        for id in self.members() {
            let is_rejoining =
                self.hosts[&id].is_joining() && !self.operator.joins.contains_key(&id);
            if is_rejoining && self.is_blocked_by_import(id) {
                self.log_event(format!("the operator restarts {id} without the import"));
                self.bootstrap.is_import_disabled = true;
                self.kill(id);
            } else if is_rejoining && self.has_obsolete_settings(id) {
                self.log_event(format!("the operator restarts {id} as an idle replica"));
                self.host(id).setup.mode = Mode::Idle;
                self.kill(id);
            }
        }
        self.at(INTERVAL, SimEvent::Supervise);
    }

    /// Returns whether this is an importing founder whose settings name no reachable member.
    /// Unlike other replicas, it does not follow the cluster's pings.
    fn is_blocked_by_import(&self, id: u64) -> bool {
        let is_reachable = |peer: &Member| {
            self.checks.members().member(peer.id).is_some()
                && self.network.address_of(peer.id.0) == peer.address
                && !self.network.cut.contains(&(id, peer.id.0))
        };
        // In the disk-fault mode, no initial member moves or is removed.
        id == 1
            && self.imports(id)
            && self.disks.is_none()
            && !self.initial_members[1..].iter().any(is_reachable)
            && self.lacks_member_file(id)
    }

    /// Returns whether a member's settings are not the initial ones, and name no other member. It
    /// then ignores its cluster after a wipe.
    fn has_obsolete_settings(&self, id: u64) -> bool {
        let cluster = self.checks.members();
        let is_initial =
            settings_hash(cluster.token_hash, &self.initial_members) == cluster.settings_hash;
        let named = match self.hosts[&id].setup.mode {
            Mode::Join => self.join_addresses(id),
            Mode::Bootstrap if !is_initial => {
                let peers = self.initial_members.iter().filter(|peer| peer.id.0 != id);
                peers.map(|peer| peer.address.clone()).collect()
            }
            Mode::Bootstrap | Mode::Idle => return false,
        };
        let mut others = cluster.members.iter().filter(|member| member.id.0 != id);
        !others.any(|member| named.contains(&member.address))
    }

    /// Makes a new replica join the cluster through the member `contact`.
    pub(super) fn join_at(&mut self, contact: u64) {
        let members = self.members();
        let count = members.len() + self.operator.joins.len();
        if self.faults.data_loss.is_none() && members.contains(&contact) && count < 6 {
            self.new_joiner(contact);
        }
    }

    pub(super) fn new_joiner(&mut self, contact: u64) -> u64 {
        let (id, is_witness) = (
            self.hosts.len() as u64 + 1,
            self.settings.is_next_a_witness(),
        );
        self.add_replica(id, is_witness);
        let setup = &mut self.host(id).setup;
        (setup.mode, setup.join_at) = (Mode::Join, vec![contact]);
        self.operator.joins.insert(id, self.now + PATIENCE);
        self.start(id);
        id
    }

    /// Checks that a new replica becomes a voter while one member has failed.
    pub(super) fn join_beside_a_fault(&mut self) -> Result<(), Violation> {
        let leader = self.leader_of_full_voters()?;
        let Some(leader) = leader.filter(|_| self.faults.allows(Fault::Join)) else {
            return Ok(());
        };
        let members = self.in_any_order(self.members());
        let (failed, contact) = (members[0], members[1]);
        let kind = self
            .random
            .pick(&[Fault::Kill, Fault::Pause, Fault::HungDisk, Fault::Isolated]);
        self.log_event(format!("{kind:?} at {failed} while {leader} is leader"));
        let id = self.new_joiner(contact);
        self.operator.joins.clear();
        self.break_down(failed, kind);
        let deadline = self.now + JOIN_NANOS;
        while !self.checks.members().is_voter(ReplicaId(id)) {
            self.ensure(self.now < deadline, "liveness", || {
                let reason = &self.hosts[&id].last_error;
                format!("a majority is healthy, but {id} has not become a voter: {reason}")
            })?;
            self.pass(20 * MILLI)?;
        }
        self.reach("replica joined beside a fault");
        Ok(())
    }

    /// Checks that a leftover process or a test instance cannot take a member's place or add itself.
    pub(super) fn reject_a_leftover_process(&mut self) -> Result<(), Violation> {
        let is_allowed = self.faults.allows(Fault::Forgery) && self.faults.allows(Fault::Kill);
        if !is_allowed || self.random.chance(500) {
            return Ok(());
        }
        let Some(leader) = self.leader_of_full_voters()? else {
            return Ok(());
        };
        let members = &self.checks.members().members;
        let member = members.iter().find(|member| member.id.0 != leader);
        let member = member.expect("cluster should have followers").clone();
        let mut from = MemberId::new(member.id, self.random.next() | 1);
        let mut request = JoinRequest {
            address: member.address,
            witness: false,
            token_hash: Some(token_hash(TOKEN)),
            may_add: false,
            initial_members: Vec::new(),
        };
        // Except in the first case, the member is silent, so that a valid request would succeed.
        let case = self.random.below(4);
        match case {
            0 => {}
            1 => request.address = "elsewhere".into(),
            2 => request.token_hash = Some(token_hash("another token")),
            _ => (from.replica, request.address) = (ReplicaId(1 << 20), "elsewhere".into()),
        }
        if case > 0 {
            self.break_down(member.id.0, Fault::Kill);
            self.pass(2 * self.effective_timeout())?;
        }
        self.log_event(format!("{leader} receives {request:?} from {from:?}"));
        let message = Message {
            cluster: 0,
            from,
            to: MemberId::new(0, 0),
            process: 1,
            term: 0,
            body: Body::Join(request.into()),
        };
        self.deliver(leader, message);
        self.pass(100 * MILLI)?;
        self.ensure(
            !self.checks.has_admitted(from),
            "no leftover processes",
            || format!("the cluster has admitted {from:?}"),
        )?;
        self.reach("leftover process rejected");
        self.start(member.id.0);
        Ok(())
    }
}
