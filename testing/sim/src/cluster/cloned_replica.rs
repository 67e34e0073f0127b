//! A clone of a data directory that runs on another host alongside the original replica. Messages
//! from the clone are delivered, but all messages addressed to the shared ID go to the original.
//! All invariants must still hold, and the cluster must not ignore the original. The clone may also
//! request re-admission, as if its data were corrupted.

use std::fmt::Debug;

use littleraft::cluster::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft_core::message::Body;
use littleraft_core::{Change, Now};
use littleraft_wal::CorruptDirectory;

use super::any_replica::AnyReplica;
use super::checks::Durable;
use super::fault::Fault;
use super::lost_data::LOG_DIR;
use super::node::SimHost;
use super::replica::Part;
use super::world::{SimEvent, World};
use crate::clock::{Clock, MILLI, SECOND};
use crate::report::Violation;

/// A replica that runs on a cloned disk.
pub(super) struct ClonedReplica<M: RawStateMachine<Response: Debug>> {
    running: AnyReplica<M>,
    clock: Clock,
    until: u64,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Clones this replica's disk and starts the clone. Only one clone runs at a time.
    pub(super) fn start_clone(&mut self, id: u64) {
        if self.cloned.is_some() {
            return;
        }
        let (seed, until) = (
            self.random.next(),
            self.now + self.random.between(SECOND, 5 * SECOND),
        );
        let host = &self.hosts[&id];
        let (disk, clock) = (host.disk.copy(), host.clock);
        let clone = SimHost {
            peers: self.peers_of(id),
            disk: &disk,
            durable: &Durable::default(),
            seed,
        };
        let Ok((running, _)) = self.new_node(id, &disk).advance(&clone) else {
            return;
        };
        self.checks.begin_clone();
        self.cloned = Some(ClonedReplica {
            running,
            clock,
            until,
        });
        self.at(MILLI, SimEvent::RunClone);
        if self.data_loss.is_none() && !self.may_lose_contact() && self.random.chance(500) {
            self.request_readmission_from_clone(id);
        }
    }

    /// Sends a re-admission request from the clone. The cluster grants the request only if the
    /// original replica has been unreachable for a long time. In that case, the original replica is
    /// demoted, and it is promoted again once it is reachable.
    fn request_readmission_from_clone(&mut self, id: u64) {
        if let Some(by) = self.other_member(id) {
            self.reach("clone requested re-admission");
            let copy = CorruptDirectory::read(&self.hosts[&id].disk.copy(), LOG_DIR.as_ref());
            let last = copy.expect("copied disk should be readable").last;
            self.propose_change(by, vec![Change::Readmit(ReplicaId(id), last)], None);
        }
    }

    /// Checks that a clone's re-admission request has no effect in a healthy cluster.
    pub(super) fn refuse_a_copy(&mut self) -> Result<(), Violation> {
        let is_voter = |id: &u64| self.checks.members().is_voter(ReplicaId(*id));
        let follows = |id: &u64| is_voter(id) && self.leader() != Some(*id);
        let original = self.members().into_iter().find(follows);
        let Some(id) = original.filter(|_| self.faults.allows(Fault::ClonedDirectory)) else {
            return Ok(());
        };
        self.request_readmission_from_clone(id);
        let votes = |world: &Self| world.checks.members().is_voter(ReplicaId(id));
        self.step_until(|world| world.changes.is_empty() || !votes(world))?;
        if !votes(self) {
            let text = format!("replica {id} was demoted at the request of its clone");
            self.violate("no re-admission of active members", text);
        }
        self.check()
    }

    /// Runs the clone's timers. The clone receives no messages, so it only sends vote requests.
    pub(super) fn run_clone(&mut self) {
        let Some(cloned) = self.cloned.as_mut().filter(|_| self.injects_faults) else {
            self.cloned = None;
            return;
        };
        let now = Now {
            monotonic: cloned.clock.shows(self.now),
            wall: self.now,
        };
        cloned.running.wake();
        let output = cloned.running.run(Part::Core, now, &mut self.random);
        let wake = cloned
            .running
            .deadline()
            .and_then(|deadline| cloned.clock.reaches(deadline));
        let wake = wake.filter(|wake| *wake <= cloned.until);
        let messages = output.map(|output| output.messages).unwrap_or_default();
        if messages
            .iter()
            .any(|it| matches!(it.body, Body::RequestVote(_)))
        {
            self.reach("clone requested votes");
        }
        let sender = self.cloned.as_ref().map(|cloned| &cloned.running);
        for (to, message) in sender.map_or(Vec::new(), |it| self.route(it, messages)) {
            self.send(to, message);
        }
        if let Some(wake) = wake {
            self.at(wake.saturating_sub(self.now).max(MILLI), SimEvent::RunClone)
        } else {
            self.cloned = None
        }
    }
}
