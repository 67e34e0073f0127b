//! Fault injection and repair.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use littleraft::internal::{Injector, member_change};
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft_core::message::{Body, RequestVote, VoteKind};
use littleraft_core::{Change, Input, LogId, MemberId, Role, Timing};

use super::conditions;
use super::disk::Failure;
use super::environment::generate_timing;
use super::fault::Fault;
use super::process::each;
use super::world::{SimEvent, World, address};
use crate::clock::{HOUR, MILLI, SECOND};

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn next_fault(&mut self) {
        if !self.faults.are_active {
            return;
        }
        let fault = self.faults.allowed.generate(&mut self.random);
        let fault = fault.filter(|fault| !self.must_wait(*fault));
        let mut ids: Vec<u64> = self.running().collect();
        if fault.is_some_and(Fault::affects_joiners) {
            ids.extend(self.joiners());
        }
        if let (Some(fault), false) = (fault, ids.is_empty()) {
            let id = self.random.pick(&ids);
            self.log_event(format!("{fault:?} at {id}"));
            self.reach(fault.name());
            self.begin_fault(fault, id);
        }
        // Operators also change the membership while other faults are active.
        let may_change = self.faults.allows(Fault::Members) && !self.must_wait(Fault::Members);
        if may_change && self.random.chance(200) {
            let ids: Vec<u64> = self.running().collect();
            if !ids.is_empty() {
                let id = self.random.pick(&ids);
                self.change_members(id);
            }
        }
        let after = self
            .random
            .between(50 * MILLI, self.environment.fault_every);
        self.at(after, SimEvent::Fault);
    }

    /// Injects one of three faults while a replica is receiving a snapshot: kills the replica,
    /// isolates it, or requests a leadership transfer on all replicas.
    pub(super) fn interrupt(&mut self, id: u64) {
        let kinds = [Fault::Kill, Fault::Isolated, Fault::Transfer];
        let fault = self.random.pick(&kinds);
        let runs = self.hosts[&id].running.is_some();
        if !self.faults.are_active || !runs || !self.faults.allows(fault) {
            return;
        }
        self.log_event(format!("{fault:?} while {id} receives a snapshot"));
        let ids: Vec<u64> = self.running().collect();
        match fault {
            Fault::Transfer => ids.into_iter().for_each(|id| self.begin_fault(fault, id)),
            _ => self.begin_fault(fault, id),
        }
    }

    fn begin_fault(&mut self, fault: Fault, id: u64) {
        match fault {
            Fault::Kill => self.kill(id),
            Fault::PowerCut => self.cut_power(id),
            Fault::AllLosePower => {
                let ids: Vec<u64> = self.running().collect();
                ids.into_iter().for_each(|id| self.cut_power(id));
            }
            Fault::Isolated => self.cut_off(id),
            Fault::OneWay => {
                let others: Vec<u64> = self.hosts.keys().copied().collect();
                let other = self.random.pick(&others);
                self.network.cut.insert((id, other));
                self.repair_later(id);
            }
            Fault::SlowDisk => {
                self.hosts
                    .get_mut(&id)
                    .expect("replica should be running")
                    .is_slow = true;
                self.repair_later(id);
            }
            Fault::HungDisk => {
                let most = self.random.pick(&[100 * MILLI, SECOND, 20 * SECOND]);
                self.stall(id).disk_hangs = true;
                self.repair_within(id, 10 * MILLI, most);
            }
            Fault::Pause => {
                let most = self.random.pick(&[200 * MILLI, SECOND, 5 * SECOND]);
                self.stall(id).is_paused = true;
                self.repair_within(id, 100 * MILLI, most);
            }
            Fault::FullDisk => {
                self.hosts[&id]
                    .disk
                    .set_room(Some(self.random.below(20_000)));
                self.repair_later(id);
            }
            Fault::FailedDisk => {
                let after = self.random.below(10);
                self.hosts[&id].disk.fail_after(after, Failure::Error);
            }
            Fault::FailedReads => {
                let one_in = self.random.pick(&[1, 3, 20]);
                self.hosts[&id].disk.fail_reads(Some(one_in));
                self.repair_later(id);
                // Restart the replica sometimes, because most reads happen at startup.
                if self.random.chance(500) {
                    self.kill(id);
                }
            }
            Fault::Stranded => self.strand_leader(),
            Fault::Transfer => self.transfer_leadership(id),
            Fault::Members => self.change_members(id),
            Fault::Timing => self.change_timing(id),
            Fault::Stop => self.request_stop(id),
            Fault::Wipe => self.wipe(id),
            Fault::Rot => self.rot(id),
            Fault::LostMajority => self.lose_majority(),
            Fault::Split => self.split(id),
            Fault::Bridge => self.leave_a_bridge(id),
            Fault::WallClock => {
                let offset = self.random.below(2 * HOUR);
                self.hosts
                    .get_mut(&id)
                    .expect("replica should be running")
                    .wall_offset = offset;
            }
            Fault::Forgery => self.forge(id),
            Fault::Move => self.move_to_other_addresses(id),
            Fault::Join => self.join_at(id),
            // These faults have dedicated scenarios or are always active.
            Fault::LateRead
            | Fault::InitialState
            | Fault::SlowLinks
            | Fault::TornChange
            | Fault::OlderCopy
            | Fault::WipedMajority
            | Fault::Degraded
            | Fault::Loss => {}
        }
    }

    /// Delivers a forged message to a replica: either a vote request with an arbitrary term, or a
    /// removal notice.
    fn forge(&mut self, id: u64) {
        let honest = self.queue.iter().find_map(|due| match due {
            SimEvent::Arrive(to, message) if (*to, message.to.replica.0) == (id, id) => {
                Some(message.clone())
            }
            _ => None,
        });
        let Some(mut forged) = honest else {
            return;
        };
        let highest = self
            .random
            .pick(&[forged.term + 3, 1 << 21, 1 << 40, u64::MAX]);
        if self.random.chance(400) {
            forged.body = Body::Removed {
                committed: LogId::new(highest, highest),
                is_replaced: false,
            };
            if self.random.chance(300) {
                forged.to.directory_id = self.random.next();
                self.reach("removal notice for another directory delivered");
            } else {
                self.faults.got_forged_removal.insert(id);
            }
        } else {
            forged.term = highest;
            forged.body = Body::RequestVote(RequestVote {
                sent: 0,
                estimate: 0,
                number: self.random.next(),
                kind: self
                    .random
                    .pick(&[VoteKind::PreVote, VoteKind::Vote, VoteKind::Transfer]),
                last: LogId::new(highest, highest),
            });
        }
        self.reach("forged message delivered");
        self.log_event(format!("{id} receives a forged {:?}", forged.body));
        // Report the forged message to the checks, because it may be the first message that the
        // receiver sees from a new process of the sender.
        if forged.cluster == self.cluster {
            self.checks.arrives(self.now, &forged);
        }
        self.deliver(id, *forged);
    }

    pub(super) fn kill(&mut self, id: u64) {
        self.end(id);
        self.hosts[&id].disk.survive_kill();
        self.down(id);
    }

    pub(super) fn cut_off(&mut self, id: u64) {
        // False reports must not affect safety, and in particular not leases.
        if self.hosts[&id].running.is_some() {
            self.report_crash(id);
        }
        self.network.separate(id, self.hosts.keys().copied());
        self.repair_later(id);
    }

    /// Partitions the cluster into two random sides.
    fn split(&mut self, id: u64) {
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        let sides: Vec<bool> = ids.iter().map(|_| self.random.chance(500)).collect();
        let all = ids.iter().zip(&sides);
        let (_, ours) = all
            .clone()
            .find(|(other, _)| **other == id)
            .expect("replica should be running");
        let ours = all.filter(|(_, side)| *side == ours).map(|(id, _)| *id);
        let ours = ours.collect();
        let after = self.random.between(50 * MILLI, 3 * SECOND);
        self.part(&ours, after);
    }

    /// Partitions the replicas in `ours` from the other replicas, and schedules the end of the
    /// partition.
    pub(super) fn part(&mut self, ours: &BTreeSet<u64>, after: u64) {
        let others = self.hosts.keys().filter(|id| !ours.contains(id));
        for other in others {
            self.network.separate(*other, ours.iter().copied());
        }
        ours.iter()
            .for_each(|id| self.at(after, SimEvent::Repair(*id)));
    }

    /// Drops in-flight messages on partitioned links.
    pub(super) fn drop_partitioned_messages(&mut self) {
        let is_lost = |due: &SimEvent| match due {
            SimEvent::Arrive(to, message) => {
                self.network.cut.contains(&(message.from.replica.0, *to))
            }
            _ => false,
        };
        self.queue.cancel(is_lost);
    }

    /// Cuts all links except those of `id`.
    fn leave_a_bridge(&mut self, id: u64) {
        let others: Vec<u64> = self
            .hosts
            .keys()
            .copied()
            .filter(|other| *other != id)
            .collect();
        let after = self.random.between(50 * MILLI, 3 * SECOND);
        for from in &others {
            self.network
                .cut
                .extend(others.iter().map(|to| (*from, *to)));
            self.at(after, SimEvent::Repair(*from));
        }
    }

    pub(super) fn cut_power(&mut self, id: u64) {
        self.end(id);
        self.hosts[&id].disk.cut_power(&mut self.random);
        self.down(id);
    }

    pub(super) fn end(&mut self, id: u64) {
        let host = self.hosts.get_mut(&id).expect("replica should exist");
        host.process_at(self.now);
        if let Some(process) = host.process.take() {
            process.crash(&host.disk, &mut self.random);
        }
        host.repair = None;
        if host.running.take().is_some() {
            self.report_crash(id);
        }
    }

    /// In half of the cases, notifies the other replicas of a crash, as a transport would.
    fn report_crash(&mut self, peer: u64) {
        if self.random.chance(500) {
            return;
        }
        for id in Vec::from_iter(self.running()) {
            let after = self.random.below(10 * MILLI);
            let address = self.network.address_of(peer);
            self.at(after, SimEvent::Crashed { id, address });
        }
    }

    fn repair_later(&mut self, id: u64) {
        self.repair_within(id, 50 * MILLI, 3 * SECOND);
    }

    fn repair_within(&mut self, id: u64, least: u64, most: u64) {
        let after = self.random.between(least, most);
        self.at(after, SimEvent::Repair(id));
    }

    pub(super) fn repair(&mut self, id: u64) {
        self.network.reconnect(id);
        if let Some(host) = self.hosts.get_mut(&id) {
            if std::mem::take(&mut host.is_slow) {
                host.was_slow_in = Some(host.start);
            }
            host.is_far = false;
            host.disk.set_room(None);
            host.disk.fail_reads(None);
            self.delay_reads(id, false);
            self.note_failed_reads(id, "read error while running");
            self.resume(id);
            self.schedule(id);
        }
    }

    pub(super) fn repair_all(&mut self) {
        self.log_event("all faults are repaired".into());
        (self.environment, self.faults.strand_until) = (self.environment.calm(), 0);
        // Cancel scheduled repairs, because they would prematurely end the faults that later
        // scenarios inject. Cancel scheduled faults too, because each fault would schedule another
        // repair.
        let is_off = |due: &SimEvent| {
            let breaks = matches!(due, SimEvent::Strand(_) | SimEvent::CutOff(_));
            breaks || matches!(due, SimEvent::Repair(_) | SimEvent::Rush(_))
        };
        self.queue.cancel(is_off);
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        for id in ids {
            self.repair(id);
            // Cancel any pending disk failure. An idle replica rarely writes, so the failure might
            // otherwise be triggered long after the fault phase has ended.
            self.hosts[&id].disk.cancel_failure();
            self.at(MILLI, SimEvent::Start(id));
        }
    }

    /// Submits a request to replica `id` to add, remove or replace a member.
    fn change_members(&mut self, id: u64) {
        let running = self.hosts[&id].running.as_ref();
        let Some(running) = running.filter(|_| self.faults.data_loss.is_none()) else {
            return;
        };
        let version = running.membership().version;
        let members = running.membership().members.iter();
        let members: Vec<u64> = members.map(|member| member.id.0).collect();
        // A delayed join request succeeds only while its member is silent.
        let is_silent = |member: &&u64| {
            self.hosts[member].running.is_none() || self.network.cut.contains(&(**member, id))
        };
        if let Some(&silent) = members.iter().find(is_silent)
            && self.random.chance(50)
        {
            let claim = Change::Claim(MemberId::new(silent, self.random.next() | 1));
            return self.propose_change(id, vec![claim], None);
        }
        let mut changes = Vec::new();
        if members.len() < 6 && self.random.chance(600) {
            let is_witness = self.settings.is_next_a_witness();
            let new = self.new_replica(is_witness);
            changes.push(self.joining(new));
        }
        if members.len() > 1 && (changes.is_empty() || self.random.chance(300)) {
            let old = ReplicaId(self.random.pick(&members));
            match changes.first_mut() {
                Some(Change::Add(new)) => new.replaces = Some(old),
                _ => changes.push(Change::Remove(old)),
            }
        }
        // Do not record a wrong address for a member if replicas can also move. If both faults were
        // combined, an offline member might never find the other members again.
        let may_be_wrong = !self.faults.allows(Fault::Move);
        if may_be_wrong && !members.is_empty() && self.random.chance(200) {
            let moved = ReplicaId(self.random.pick(&members));
            // The address may collide with that of another replica.
            let address = format!("near {}", address(self.random.pick(&members)));
            changes.push(Change::SetAddress(moved, address));
        }
        changes.extend(self.other_part(&members));
        let expects = self.random.chance(500);
        let if_version = expects.then(|| version + self.random.below(2));
        self.propose_change(id, changes, if_version);
    }

    /// Picks a random change to a member's role or priority.
    fn other_part(&mut self, members: &[u64]) -> Option<Change> {
        if members.is_empty() || !self.random.chance(300) {
            return None;
        }
        let id = ReplicaId(self.random.pick(members));
        Some(match self.random.below(5) {
            // Simulates a delayed join request from a data directory that no longer exists.
            4 => Change::Claim(MemberId::new(id, self.random.next() | 1)),
            0 => Change::SetRole(id, Role::Learner),
            1 => Change::SetRole(id, Role::Voter),
            _ => Change::SetPriority(id, self.random.below(3) as u32),
        })
    }

    /// Changes the timeouts of one replica or of the whole cluster.
    fn change_timing(&mut self, id: u64) {
        let mut timing = generate_timing(&mut self.random);
        // Do not lengthen the heartbeat interval, because followers must catch up between two
        // digest comparisons.
        timing.heartbeat = timing.heartbeat.min(self.settings.timing.heartbeat);
        // Timing-dependent checks use the longest election timeout.
        self.settings.timing.election = self.settings.timing.election.max(timing.election);
        if self.random.chance(500) {
            // If only one replica's timeouts change, they must remain compatible with those of the
            // other replicas, whether that replica is the leader or a follower.
            timing.heartbeat = Duration::from_millis(20);
            timing.election = self.settings.timing.election;
            self.set_own_timing(id, timing);
        } else {
            self.propose_change(id, vec![Change::SetTiming(timing)], None)
        }
    }

    /// Changes the timeouts of only this replica, as a restart with other settings would.
    pub(super) fn set_own_timing(&mut self, id: u64, timing: Timing) {
        self.inject(id, |injector| injector.input(Input::SetTiming(timing)));
    }

    /// Injects an input into a replica, if it is running.
    pub(super) fn inject(&mut self, id: u64, inject: impl FnOnce(&Injector)) {
        if let Some(running) = &self.hosts[&id].running {
            inject(&running.injector);
            self.schedule(id);
        }
    }

    /// Starts an idle replica with an empty disk. It is not a member yet.
    pub(super) fn new_replica(&mut self, is_witness: bool) -> u64 {
        let new = self
            .hosts
            .keys()
            .last()
            .expect("at least one replica should exist")
            + 1;
        self.add_replica(new, is_witness);
        self.start(new);
        new
    }

    pub(super) fn propose_change(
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
        if self.random.chance(300) {
            change = change.no_wait_for_promotion();
        }
        let pending = self.with_process(
            by,
            |process| each!(&process.replica, replica => replica.change_members(change)),
        );
        self.operator
            .changes
            .extend(pending.map(|pending| conditions::Change {
                if_version,
                replaces,
                pending,
            }));
    }
}
