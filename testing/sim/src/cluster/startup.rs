//! Replica startup, and the faults injected during it.

use little_raft_engine::raw::Kind;
use std::fmt::Debug;
use std::io;
use std::time::Duration;

use little_raft::error::StartError;
use little_raft::internals::{Corruption, Healing, MemberFile, MemberFileWriter, cluster_id};
use little_raft::raw::RawStateMachine;
use little_raft_core::{Config, Identity, Now};
use little_raft_engine::startup_decision::Directory;

use super::any_replica::AnyReplica;
use super::checks::Durable;
use super::disk::{Failure, SimDisk};
use super::fault::Fault;
use super::identity::TOKEN;
use super::ledger::Incarnation;
use super::probe::Probe;
use super::stall::Stall;
use super::supervisor::RepairStep;
use super::world::{SimEvent, World, time};
use crate::clock::{MILLI, SECOND};

/// A replica that has started, and its member file.
type Opened<M> = (AnyReplica<M>, Option<MemberFile>);

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Starts all replicas and the clients.
    pub(super) fn start_all(&mut self) {
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.start(id);
        }
        self.at(MILLI, SimEvent::Query);
    }

    pub(super) fn start(&mut self, id: u64) {
        let seed = self.random.next();
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        if host.running.is_some() || host.repair.is_some() || host.is_gone {
            return;
        }
        host.start += 1;
        host.busy.clear();
        host.wake_at = None;
        host.standstill = Stall::default();
        host.clock.offset = self.random.below(1 << 40);
        self.note_failed_reads(id, "read error while running");
        self.maybe_fail_power(id);
        self.install_binary(id);
        self.prepare_directory(id);
        let host = &self.hosts[&id];
        let opened = self.open(id, seed, &host.disk, &host.durable, time(self.now, host));
        // The power may have failed even if the replica did not detect it.
        let has_power = host.disk.cancel_power_failure();
        self.note_failed_reads(id, "read error during startup");
        match opened {
            Ok(opened) if has_power => self.started(id, opened),
            Ok(opened) => {
                drop(opened);
                self.stop_after_disk_failure(id, "simulated power failure");
            }
            Err(error) => self.failed_to_start(id, &error),
        }
    }

    fn failed_to_start(&mut self, id: u64, error: &StartError) {
        let text = error.to_string();
        let step = match error {
            StartError::Corrupt(cause) => Some(RepairStep::Fetch(cause.clone())),
            _ => Corruption::of_start(error).map(RepairStep::MoveAside),
        };
        // The checksums of the log's files do not cover their format version, so corruption of that
        // field is not repaired automatically.
        let needs_operator = text.contains("has format version");
        if self.hosts[&id].disk.has_failed_operation() {
            self.stop_after_disk_failure(id, &text);
        } else if self.is_too_old(&text) {
            self.lock_out(id);
        } else if (step.is_some() || needs_operator) && self.is_corrupted(id) {
            self.found_corruption(id, &text, step);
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
        let may_be = self.injects_faults && self.faults.allows(Fault::PowerCut);
        if may_be && self.random.chance(100) {
            let after = self.random.below(20);
            self.hosts[&id].disk.fail_after(after, Failure::Power);
        }
    }

    /// Opens this replica on its own disk or on a clone.
    pub(super) fn open(
        &self,
        id: u64,
        seed: u64,
        disk: &SimDisk,
        durable: &Durable,
        now: Now,
    ) -> Result<Opened<M>, StartError> {
        let setup = &mut self.hosts[&id].setup.clone();
        setup.engine.random = (seed >> 32) as u32;
        let healing = self.healing_on(id, disk);
        healing.iter().try_for_each(Healing::check_directory)?;
        let file = healing.map(|it| it.member_file());
        let mut file = file.transpose()?.flatten();
        let waits_for_all = setup.waits_for_all || file.is_some();
        let machine = (!setup.is_witness).then(|| self.machine(id, disk));
        let machine = machine.transpose();
        let machine = machine.map_err(|error| StartError::CorruptState(error.to_string()))?;
        setup.bootstrap = match (setup.storage(disk, durable).identity()?, &machine) {
            (Some(stored), _) => Identity {
                replica: setup.bootstrap.replica,
                ..stored
            },
            (None, Some(machine)) => self.identify(id, Directory::of(None, machine)?, &mut file)?,
            (None, None) => self.identify(id, Directory::Empty, &mut file)?,
        };
        let config = |config: Config| Config {
            requests_readmission: setup.heals,
            is_restored: config.cluster != cluster_id(TOKEN, &setup.bootstrap.initial_members),
            bootstrap_wait: match setup.bootstrap.initial_members.len() {
                _ if !waits_for_all => config.bootstrap_wait,
                1 => Duration::from_secs(3),
                _ => config.bootstrap_wait * 1_000_000,
            },
            timing: self.timing,
            leases: self.leases,
            seed,
            ..self.environment.limit(config)
        };
        let running = match machine {
            Some(machine) => AnyReplica::full(disk, durable, setup, machine, config, now)?,
            None => AnyReplica::witness(disk, durable, setup, config, now)?,
        };
        Ok((running, file))
    }

    pub(super) fn machine(&self, id: u64, disk: &SimDisk) -> io::Result<Probe<M>> {
        let machine = (self.make)(disk)?;
        let is_in_memory = M::Kind::durable(&machine).is_none();
        let start = self.hosts[&id].start;
        let (incarnation, version) = (Incarnation { id, start }, self.binary_version(id));
        let machine = Probe::new(
            machine,
            disk.clone(),
            version,
            incarnation,
            self.ledger.clone(),
        );
        let setup = &self.hosts[&id].setup;
        match setup.stored_every {
            every if is_in_memory && every > 0 => machine.kept(every, setup.stages),
            _ => Ok(machine),
        }
    }

    fn started(&mut self, id: u64, (running, file): Opened<M>) {
        let may_forget = self.may_forget(id);
        let identity = running.identity().clone();
        let flags = &self.hosts[&id].setup.bootstrap.initial_members;
        let ignores_flags = !flags.is_empty() && cluster_id(TOKEN, flags) != identity.cluster;
        if self.disks.is_some() && ignores_flags && running.raft().last().index == 0 {
            self.reach("empty member rejoined despite its flags");
        }
        let writer = |healing| (MemberFileWriter::new(healing, identity, file), None);
        self.host(id).member_file = self.healing(id).map(writer);
        let host = self.hosts.get_mut(&id).expect("replica should exist");
        let difference = host.durable.take_difference();
        host.running = Some(running);
        if let Some(what) = difference.filter(|_| !may_forget) {
            self.violate("crash recovery", format!("replica {id}: {what}"));
        }
        self.checks.started(id);
        self.check_started(id);
        self.has_state(id);
        self.update_member_file(id);
        let start = self.hosts[&id].start;
        self.at(SECOND, SimEvent::CheckCluster { id, start });
        self.log_event(format!("{id} starts (incarnation {start})"));
        self.reset_addresses(id);
        self.wake(id);
    }

    /// Stops a replica after a disk failure. Unless the power failed, all written data remains in
    /// the page cache.
    pub(super) fn stop_after_disk_failure(&mut self, id: u64, error: &str) {
        self.reach("replica stopped by a disk failure");
        self.log_event(format!("{id} stops: {error}"));
        let was_starting = self.hosts[&id].running.is_none();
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
