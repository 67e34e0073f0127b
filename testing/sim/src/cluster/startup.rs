//! Replica startup, and the faults injected during it.

use std::fmt::Debug;
use std::io;

use littleraft::error::StartError;
use littleraft::raw::RawStateMachine;
use littleraft_engine::identity::cluster_id;
use littleraft_engine::raw::Kind;
use littleraft_node::{Corruption, Step};

use super::disk::{Failure, SimDisk};
use super::fault::Fault;
use super::ledger::Incarnation;
use super::node::{SimHost, Started, TOKEN};
use super::probe::Probe;
use super::stall::Stall;
use super::world::{SimEvent, World};
use crate::clock::MILLI;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Starts all replicas and the clients.
    pub(super) fn start_all(&mut self) {
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.start(id);
        }
        self.at(MILLI, SimEvent::Query);
    }

    pub(super) fn start(&mut self, id: u64) {
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        if host.running.is_some() || host.repair.is_some() || host.is_gone {
            return;
        }
        host.start += 1;
        host.node = None;
        self.host(id).node = Some(self.new_node(id, &self.hosts[&id].disk));
        self.open(id);
    }

    /// Lets the node open its storage, at the start of the process or after a repair.
    pub(super) fn open(&mut self, id: u64) {
        let host = self.hosts.get_mut(&id).expect("replica should exist");
        let (node, seed) = (
            host.node.take().expect("node should exist"),
            self.random.next(),
        );
        host.busy.clear();
        host.next_deadline = None;
        host.stall = Stall::default();
        host.clock.offset = self.random.below(1 << 40);
        self.note_failed_reads(id, "read error while running");
        self.maybe_fail_power(id);
        self.prepare_directory(id);
        let host = &self.hosts[&id];
        host.durable.allow_compaction(self.is_corrupted(id));
        let outcome = node.advance(&SimHost {
            peers: self.peers_of(id),
            disk: &host.disk,
            durable: &host.durable,
            seed,
        });
        // The power may have failed even if the replica did not detect it.
        let has_power = host.disk.cancel_power_failure();
        self.note_failed_reads(id, "read error during startup");
        match outcome {
            Ok(started) if has_power => self.started(id, started),
            Err((_, Step::Failed(error))) => self.failed_to_start(id, &error),
            Err((node, _)) if has_power => {
                let found = node
                    .corruption()
                    .cloned()
                    .expect("node should be repairing");
                self.host(id).node = Some(node);
                self.handle_error(id, &found.to_string(), Some(found));
            }
            outcome => {
                drop(outcome);
                self.stop_after_disk_failure(id, "simulated power failure");
            }
        }
    }

    fn failed_to_start(&mut self, id: u64, error: &StartError) {
        let text = error.to_string();
        let is_corrupt = Corruption::of_start(error).is_some();
        // The checksums of the log's files do not cover their format version, so corruption of that
        // field is not repaired automatically.
        let is_other_format = text.contains("has format version");
        // Without its recovery plan, a recovered directory no longer matches the former settings.
        let lacks_plan = (text.contains("was bootstrapped by")
            || text.contains("belongs to cluster"))
            && !self.hosts[&id]
                .disk
                .paths()
                .iter()
                .any(|path| path.ends_with("recovered"));
        let needs_operator =
            is_other_format || lacks_plan || (is_corrupt && !self.hosts[&id].setup.heals);
        if self.hosts[&id].disk.has_failed_operation() {
            self.stop_after_disk_failure(id, &text);
        } else if needs_operator && self.is_corrupted(id) {
            self.found_corruption(id, &text, None);
        } else if self.disks.is_none() || !self.check_refusal(id, error) {
            self.violate("restart", format!("replica {id} failed to start: {text}"));
            self.host(id).last_error = text;
        }
    }

    pub(super) fn note_failed_reads(&mut self, id: u64, when: &'static str) {
        if self.hosts[&id].disk.has_failed_to_read() {
            self.reach(when);
        }
    }

    /// Occasionally schedules a power failure during startup.
    pub(super) fn maybe_fail_power(&mut self, id: u64) {
        let matches_directory = self.injects_faults && self.faults.allows(Fault::PowerCut);
        if matches_directory && self.random.chance(100) {
            let after = self.random.below(20);
            self.hosts[&id].disk.fail_after(after, Failure::Power);
        }
    }

    pub(super) fn machine(&self, id: u64, disk: &SimDisk) -> io::Result<Probe<M>> {
        let machine = (self.make)(disk)?;
        let is_in_memory = M::Kind::last_persisted(&machine).is_none();
        let start = self.hosts[&id].start;
        let incarnation = Incarnation { id, start };
        let machine = Probe::new(machine, disk.clone(), incarnation, self.ledger.clone());
        let setup = &self.hosts[&id].setup;
        match setup.stored_every {
            every if is_in_memory && every > 0 => machine.kept(every, setup.stages),
            _ => Ok(machine),
        }
    }

    fn started(&mut self, id: u64, (running, writer): Started<M>) {
        let may_forget = self.may_forget(id);
        let cluster = running.raft().config().cluster;
        let flags = &self.hosts[&id].setup.bootstrap.initial_members;
        let ignores_flags = !flags.is_empty() && cluster_id(TOKEN, flags) != cluster;
        if self.disks.is_some() && ignores_flags && running.raft().last().index == 0 {
            self.reach("empty member rejoined despite its flags");
        }
        self.host(id).member_file = writer;
        let host = self.hosts.get_mut(&id).expect("replica should exist");
        let difference = host.durable.take_difference();
        host.running = Some(running);
        if let Some(what) = difference.filter(|_| !may_forget) {
            self.violate("crash recovery", format!("replica {id}: {what}"));
        }
        self.checks.started(id);
        self.check_started(id);
        self.has_state(id);
        let start = self.hosts[&id].start;
        self.log_event(format!("{id} starts (incarnation {start})"));
        self.wake(id);
    }

    /// Stops a replica after a disk failure. Unless the power failed, all written data remains in
    /// the page cache.
    pub(super) fn stop_after_disk_failure(&mut self, id: u64, error: &str) {
        self.reach("replica stopped by a disk failure");
        self.log_event(format!("{id} stops: {error}"));
        let was_starting = self.hosts[&id].running.is_none();
        self.host(id).node = None;
        self.down(id);
        self.note_fault();
        let disk = &self.hosts[&id].disk;
        if !disk.has_lost_power() {
            return disk.survive_kill();
        }
        disk.cut_power(&mut self.random);
        if was_starting {
            self.reach("power failure during startup");
        }
    }

    pub(super) fn down(&mut self, id: u64) {
        if let Some(host) = self.hosts.get_mut(&id) {
            host.running = None;
        }
        let (environment, random) = (self.environment, &mut self.random);
        let after = environment.some(random, MILLI, environment.down_max);
        self.at(after, SimEvent::Start(id));
    }
}
