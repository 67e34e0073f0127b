//! Replica startup, and the faults injected during it.

use little_raft_engine::raw::Kind;
use std::fmt::Debug;
use std::io;

use little_raft::raw::RawStateMachine;
use little_raft_core::{Config, Now};

use super::any_replica::AnyReplica;
use super::checks::Durable;
use super::disk::{Failure, SimDisk};
use super::fault::Fault;
use super::ledger::Incarnation;
use super::probe::Probe;
use super::stall::Stall;
use super::world::{SimEvent, World, time};
use crate::clock::MILLI;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn start(&mut self, id: u64) {
        let seed = self.random.next();
        let Some(seat) = self.hosts.get_mut(&id) else {
            return;
        };
        if seat.running.is_some() || seat.is_gone {
            return;
        }
        seat.start += 1;
        seat.busy.clear();
        seat.wake_at = None;
        seat.standstill = Stall::default();
        seat.clock.offset = self.random.below(1 << 40);
        self.note_failed_reads(id, "read error while running");
        self.maybe_fail_power(id);
        self.install_binary(id);
        let seat = &self.hosts[&id];
        let now = time(self.now, seat);
        let opened = self
            .open(id, seed, &seat.disk, &seat.durable, now)
            .and_then(|running| self.survived(id, running));
        self.note_failed_reads(id, "read error during startup");
        match opened {
            Ok(running) => self.started(id, running),
            Err(error) if self.hosts[&id].disk.has_failed_operation() => {
                self.stop_after_disk_failure(id, &error)
            }
            Err(error) if self.is_too_old(&error) => self.lock_out(id),
            Err(error) if self.is_corrupted(id) => self.give_up(id, &error),
            Err(error) => {
                self.violate("restart", format!("replica {id} failed to start: {error}"));
                self.hosts
                    .get_mut(&id)
                    .expect("replica should exist")
                    .last_error = error;
            }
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

    /// Returns an error if the power failed during startup, even if the replica did not detect it.
    fn survived(&self, id: u64, running: AnyReplica<M>) -> Result<AnyReplica<M>, String> {
        if self.hosts[&id].disk.cancel_power_failure() {
            Ok(running)
        } else {
            Err("simulated power failure".into())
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
    ) -> Result<AnyReplica<M>, String> {
        let setup = &mut self.hosts[&id].setup.clone();
        setup.engine.random = (seed >> 32) as u32;
        let (heals, is_marked) = (setup.heals, setup.is_marked);
        let config = |config: Config| Config {
            asks_for_renewal: heals,
            bootstrap_wait: config.bootstrap_wait * if is_marked { 1_000_000 } else { 1 },
            timing: self.timing,
            leases: self.leases,
            seed,
            ..self.environment.limit(config)
        };
        if setup.is_witness {
            return AnyReplica::witness(disk, durable, setup, config, now);
        }
        let machine = self.machine(id, disk).map_err(|error| error.to_string())?;
        AnyReplica::full(disk, durable, setup, machine, config, now)
    }

    fn machine(&self, id: u64, disk: &SimDisk) -> io::Result<Probe<M>> {
        let machine = (self.make)(disk)?;
        let is_in_memory = M::Kind::durable(&machine).is_none();
        let start = self.hosts[&id].start;
        let (incarnation, version) = (Incarnation { id, start }, self.binary_version(id));
        let machine = Probe::new(machine, version, incarnation, self.ledger.clone());
        match self.hosts[&id].setup.stored_every {
            every if is_in_memory && every > 0 => machine.kept(disk.clone(), every),
            _ => Ok(machine),
        }
    }

    fn started(&mut self, id: u64, running: AnyReplica<M>) {
        let may_forget = self.may_forget(id);
        let seat = self.hosts.get_mut(&id).expect("replica should exist");
        let difference = seat.durable.take_difference();
        seat.running = Some(running);
        if let Some(what) = difference.filter(|_| !may_forget) {
            self.violate("crash recovery", format!("replica {id}: {what}"));
        }
        self.checks.started(id);
        self.has_state(id);
        let start = self.hosts[&id].start;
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
        if let Some(seat) = self.hosts.get_mut(&id) {
            seat.running = None;
        }
        let (environment, random) = (self.environment, &mut self.random);
        let after = environment.some(random, MILLI, environment.down_max);
        self.at(after, SimEvent::Start(id));
    }
}
