//! Schedules the steps of a node's repair, injects faults into them, and checks their effects.

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use littleraft::Pending;
use littleraft::config::RepairOptions;
use littleraft::error::MembersError;
use littleraft::raw::RawStateMachine;
use littleraft_core::{Change, Membership, ReplicaId};
use littleraft_engine::{ChangeRequest, EngineInput, Responder};
use littleraft_node::{Corruption, RepairError, Repairer, Step};

use super::any_replica::AnyReplica;
use super::disk::{DATA_DIR, Failure, MACHINE_DIR, SimDisk};
use super::fault::Fault;
use super::lost_data::LOG_DIR;
use super::node::{AnyNode, SimHost};
use super::peers::{DemotionRequest, SimPeers};
use super::world::{SimEvent, World};
use crate::clock::MILLI;

/// A repair that a stopped member is attempting.
pub(super) struct Repair {
    pub(super) started_at: u64,
    demotion: Option<Pending<Membership, MembersError>>,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Returns the settings for repairs of this host, if self-healing is enabled.
    pub(super) fn repairer(&self, id: u64) -> Option<Repairer> {
        self.healing_on(id, &self.hosts[&id].disk)
    }

    pub(super) fn healing_on(&self, id: u64, disk: &SimDisk) -> Option<Repairer> {
        // A run has far more faults than the default daily limit allows.
        let mut options = RepairOptions::default();
        options.repairs_per_day = 1_000;
        self.hosts[&id].setup.heals.then(|| Repairer {
            replica: Some(ReplicaId(id)),
            log_dir: LOG_DIR.into(),
            state: vec![MACHINE_DIR.into()],
            options,
            ..Repairer::on(Arc::new(disk.clone()), DATA_DIR)
        })
    }

    pub(super) fn begin_repair(&mut self, id: u64, corruption: Corruption) {
        self.log_event(format!("{id} begins a repair: {corruption:?}"));
        let running = self.hosts[&id].running.as_ref();
        self.send_from(id, running.map_or(Vec::new(), AnyReplica::stop_notices));
        let started_at = self.now;
        let host = self.host(id);
        if let Some(running) = host.running.take() {
            host.node = Some(running.into_node(corruption.stop_reason()));
        }
        host.repair = Some(Repair {
            started_at,
            demotion: None,
        });
        let start = host.start;
        self.at(MILLI, SimEvent::AttemptRepair { id, start });
    }

    /// Makes one attempt at the host's repair. The power may fail at any of its disk operations.
    pub(super) fn attempt_repair(&mut self, id: u64, start: u64) {
        let host = self.host(id);
        let is_current = host.start == start && !host.is_gone;
        let Some(mut repair) = host.repair.take_if(|_| is_current) else {
            return;
        };
        let Some(node) = host.node.take_if(|node| node.corruption().is_some()) else {
            return self.open(id);
        };
        if self.faults.allows(Fault::PowerCut) && self.random.chance(300) {
            let after = self.random.below(30);
            self.hosts[&id].disk.fail_after(after, Failure::Power);
        }
        if node.corruption() == Some(&Corruption::WrongCluster) {
            // The empty log is replaced with one that has other initial members.
            self.hosts[&id].durable.forget();
        }
        let (log, state) = (self.log_files(id), self.state_files(id));
        let (node, step) = self.run_attempt(id, node, &mut repair);
        self.host(id).node = Some(node);
        if self.log_files(id) != log || self.state_files(id) != state {
            self.check_demoted(id, self.log_files(id) != log);
        }
        let disk = &self.hosts[&id].disk;
        if !disk.cancel_power_failure() {
            self.reach("power failure during a repair");
            return self.stop_after_disk_failure(id, "its power failed during a repair");
        }
        if disk.has_failed_operation() {
            return self.stop_after_disk_failure(id, "its disk failed during a repair");
        }
        match step {
            Step::Repaired => self.finish_step(id, repair),
            Step::Waiting(why, delay) => {
                let host = self.host(id);
                (host.last_error, host.repair) = (why, Some(repair));
                self.at(
                    delay.as_nanos() as u64,
                    SimEvent::AttemptRepair { id, start },
                );
                let may_stop = self.injects_faults && self.faults.allows(Fault::Stop);
                if may_stop && self.random.chance(20) {
                    self.reach("replica stopped during a repair");
                    self.kill(id);
                }
            }
            Step::Abandoned(error, _) => self.abandon_repair(id, &error),
            _ => unreachable!("node should be repairing"),
        }
    }

    fn run_attempt(
        &mut self,
        id: u64,
        node: AnyNode<M>,
        repair: &mut Repair,
    ) -> (AnyNode<M>, Step) {
        let answer = repair.demotion.take_if(|pending| pending.is_ready());
        let peers = SimPeers {
            is_demoted: answer.is_some_and(|pending| pending.wait().is_ok()),
            ..self.peers_of(id)
        };
        let (disk, durable) = (&self.hosts[&id].disk, &self.hosts[&id].durable);
        let host = SimHost {
            peers,
            disk,
            durable,
            seed: 0,
        };
        let outcome = node.advance(&host);
        let request = host.peers.request.into_inner();
        if let Some(request) = request.filter(|_| repair.demotion.is_none()) {
            repair.demotion = Some(self.request_demotion(request));
        }
        outcome.err().expect("an attempt should start no engine")
    }

    fn request_demotion(&mut self, request: DemotionRequest) -> Pending<Membership, MembersError> {
        let (answer, pending) = Responder::new();
        let change = ChangeRequest {
            changes: vec![Change::Readmit(request.demotion.id, request.demotion.last)],
            if_version: Some(request.version),
            timeout: Duration::from_secs(2),
            awaits_voters: false,
            answer,
        };
        self.give(request.peer, EngineInput::ChangeMembers(Box::new(change)));
        pending
    }

    fn finish_step(&mut self, id: u64, repair: Repair) {
        let what = "corrupted data moved aside";
        self.reach(what);
        if self.disks.is_some() && self.now > repair.started_at + 30 * self.election_nanos() {
            self.reach("repair waited more than 30 election timeouts");
        }
        self.log_event(format!("{id}: {what}"));
        let host = self.host(id);
        host.start += 1;
        host.repair = Some(repair);
        let start = host.start;
        self.at(MILLI, SimEvent::AttemptRepair { id, start });
    }

    /// Handles a repair that has failed permanently.
    fn abandon_repair(&mut self, id: u64, error: &RepairError) {
        self.log_event(format!("{id} cannot be repaired: {error}"));
        self.host(id).last_error = error.to_string();
        if self.disks.is_some() {
            self.check_abandoned(id, error);
        } else if self.checks.members().member(ReplicaId(id)).is_some() {
            self.violate("repair", format!("replica {id} gave up: {error}"));
        }
    }

    /// Returns the files of the host's log, without its snapshots and its member file.
    pub(super) fn log_files(&self, id: u64) -> Vec<PathBuf> {
        let mut paths = self.hosts[&id].disk.paths();
        paths.retain(|path| {
            let is_segment = path.extension().is_some_and(|extension| extension == "log");
            let is_log = is_segment || path.ends_with("identity") || path.ends_with("manifest");
            is_log && path.parent() == Some(Path::new(LOG_DIR))
        });
        paths
    }

    fn state_files(&self, id: u64) -> Vec<PathBuf> {
        let mut paths = self.hosts[&id].disk.paths();
        paths.retain(|path| path.starts_with(MACHINE_DIR));
        paths
    }

    /// Checks that the cluster no longer depends on the data that a repair has begun to move.
    fn check_demoted(&mut self, id: u64, has_moved_log: bool) {
        let directory_id = if self.disks.is_some() {
            self.note_move(id, has_moved_log)
        } else {
            Some(self.hosts[&id].setup.bootstrap.directory_id)
        };
        let members = self.checks.members();
        let own = members.member(ReplicaId(id));
        let is_bound = own.is_some_and(|member| member.directory_id == directory_id);
        if is_bound && members.is_voter(ReplicaId(id)) {
            let text = format!(
                "replica {id} discarded its data while it was a voter in the committed membership"
            );
            self.violate("demote before discarding", text);
        }
    }
}
