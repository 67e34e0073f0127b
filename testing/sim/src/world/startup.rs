//! The steps of a replica that is not running as a member, and the faults injected into them.

use std::io;

use littleraft::error::{JoinErrorKind, StartError};
use littleraft::internal::{FatalCause, Injector, StorageError, persisted_meta};
use littleraft::raw::Kind;
use littleraft_core::{Raft, SnapshotMeta};
use littleraft_testing::internal::disk::Failure;
use littleraft_testing::internal::executor::TaskId;

use super::World;
use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::host::process::Phase;
use crate::host::recorder::Record;
use crate::host::running::Running;
use crate::host::stall::Stall;
use crate::state_machine::Simulated;
use crate::state_machine::ledger::Incarnation;
use crate::state_machine::probe::Probe;

impl<M: Simulated> World<'_, M> {
    /// Starts the initial members, the clients and the operator.
    pub(crate) fn start_all(&mut self) {
        self.start_initial_members();
        self.enqueue(MILLI, SimEvent::Request);
        self.enqueue(MILLI, SimEvent::Supervise);
    }

    /// Starts a process on this host, unless it has one.
    pub(crate) fn start(&mut self, id: u64) {
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        if host.process.is_some() || host.is_decommissioned {
            return;
        }
        host.incarnation += 1;
        host.joiner = None;
        host.repair = None;
        host.stall = Stall::default();
        host.clock.offset = self.random.below(1 << 40);
        let former = self.member_file(id).map(|file| file.members).unwrap_or_default();
        self.host(id).former_members = former.ids().map(|member| member.replica.0).collect();
        if self.settings.is_group {
            // The journal is replayed before the replica exists.
            self.maybe_fail_power(id);
        }
        self.host(id).process = Some(self.new_process(id));
        if !self.hosts[&id].disk.cancel_power_failure() {
            self.reach("power failure during the replay of a journal");
            return self.stop_after_disk_failure(id, "simulated power failure");
        }
        while let Some(process) = &mut self.host(id).process
            && matches!(process.phase, Phase::Created | Phase::Opening)
            && let Some(task) = process.executor.take_woken()
        {
            self.run_task(id, task);
        }
        self.schedule(id);
        if self.hosts[&id].setup.initializes {
            self.initialize(id);
        }
    }

    /// Polls a replica that is not running as a member. The power may fail at any disk operation.
    pub(super) fn poll_nonmember(&mut self, id: u64, task: TaskId) {
        self.record_failed_reads(id, "read error while running");
        self.maybe_fail_power(id);
        self.hosts[&id].durable.allow_compaction(self.is_corrupted(id));
        let phase = self.process(id).phase;
        let operations = self.hosts[&id].disk.operations();
        if phase == Phase::Opening && !self.hosts[&id].setup.is_witness {
            self.open_machine(id);
        }
        let has_state = self.process(id).cluster_of_state.is_some();
        let mut records = self.poll(id, task).into_iter().peekable();
        if let Some(Record::Sent(outbox)) =
            records.next_if(|first| matches!(first, Record::Sent(_)))
        {
            for message in &outbox.messages {
                self.record_join_message(id, message, has_state);
            }
            self.send_from(id, outbox);
        }
        // The power may have failed even if the replica did not detect it.
        let has_power = self.hosts[&id].disk.cancel_power_failure();
        self.record_failed_reads(id, "read error during startup");
        if self.hosts[&id].disk.operations() != operations {
            self.check_moved_data(id);
            self.check_entry(id, phase, has_state);
        }
        if !has_power {
            self.lose_power_in(id, phase);
        } else if records.peek().is_none() {
            self.handle_waiting(id);
        } else {
            records.for_each(|record| self.handle_record(id, record));
            self.check_old_data(id);
        }
    }

    fn lose_power_in(&mut self, id: u64, phase: Phase) {
        self.reach(match phase {
            _ if self.hosts[&id].repair.is_some() => "power failure during a repair",
            Phase::Waiting if self.imports(id) => "power failure during an import",
            Phase::Waiting => "power failure during a bootstrap",
            Phase::Entering => "power failure while entering a cluster",
            _ => "power failure during startup",
        });
        self.stop_after_disk_failure(id, "simulated power failure");
    }

    /// Handles a replica that is about to open its data.
    pub(super) fn handle_opening(&mut self, id: u64) {
        self.process(id).phase = Phase::Opening;
        if self.hosts[&id].repair.is_some() {
            self.finish_move(id);
        }
    }

    /// Opens the state machine that the replica's factory returns next.
    fn open_machine(&mut self, id: u64) {
        let mut opened = self.machine(id);
        let process = self.process(id);
        if let Ok(probe) = &mut opened {
            process.machine = probe.share(process.applied_index.clone());
            let state = persisted_meta(probe, &SnapshotMeta::default()).ok();
            let state = state.filter(|(state, _)| state.position.index > 0);
            process.cluster_of_state = state.map(|(state, _)| state.membership.cluster);
        }
        let opened = opened.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error));
        process.machines.send(opened).expect("factory should exist");
    }

    /// Records why a replica has not entered a cluster, and occasionally interrupts it.
    fn handle_waiting(&mut self, id: u64) {
        let now = self.now;
        let is_repairing = self.hosts[&id].repair.is_some();
        let process = self.process(id);
        process.phase = Phase::Waiting;
        let reason = process.replica.status().joining;
        let reason = reason.expect("replica should be joining").to_string();
        self.journal.print_detail(now, format_args!("{id} waits: {reason}"));
        self.host(id).last_error = reason;
        let allows = |fault| self.faults.may_inject(fault);
        if is_repairing && allows(Fault::Wipe) && self.random.chance_permille(20) {
            self.wipe(id);
        } else if allows(Fault::Kill) && self.random.chance_permille(10) {
            self.reach(if is_repairing {
                "replica stopped during a repair"
            } else {
                "replica killed while joining"
            });
            self.log_event(format!("{id} is killed while it waits"));
            self.kill(id);
        }
    }

    pub(super) fn handle_start_error(&mut self, id: u64, error: &StartError) {
        let text = error.to_string();
        let is_corrupt = matches!(
            error.fatal_cause(),
            Some(FatalCause::Open(StorageError::Corrupt(_)) | FatalCause::UnusableState(_))
        );
        let needs_operator = is_corrupt && !self.hosts[&id].setup.is_self_healing;
        let is_misplaced = matches!(error, StartError::NotAccepted(why) if matches!(why.kind(), JoinErrorKind::OtherAddress(_)));
        if self.hosts[&id].disk.has_failed_operation() {
            self.stop_after_disk_failure(id, &text);
        } else if needs_operator && self.is_corrupted(id) {
            self.handle_corruption(id, &text, false);
        } else if is_misplaced && self.faults.allows(Fault::Members) {
            self.log_event(format!("{id} refuses to start: {text}"));
            self.restart_later(id);
        } else if self.disks.is_none() || !self.check_start_error(id, error) {
            self.violate("restart", format!("replica {id} failed to start: {text}"));
            self.host(id).last_error = text;
        }
    }

    pub(super) fn record_failed_reads(&mut self, id: u64, when: &'static str) {
        if self.hosts[&id].disk.take_read_failure() {
            self.reach(when);
        }
    }

    /// Occasionally schedules a power failure during the next step.
    fn maybe_fail_power(&mut self, id: u64) {
        let is_allowed = self.faults.may_inject(Fault::PowerCut);
        let permille = if self.hosts[&id].repair.is_some() {
            700
        } else if self.hosts[&id].joiner.is_some() {
            300
        } else {
            100
        };
        if is_allowed && self.random.chance_permille(permille) {
            let after = self.random.below(25);
            self.hosts[&id].disk.fail_after(after, Failure::Power);
        }
    }

    /// Opens the state machine of a host.
    pub(super) fn machine(&self, id: u64) -> io::Result<Probe<M>> {
        let host = &self.hosts[&id];
        let machine = (self.application.make)(&host.disk)?;
        let is_in_memory = M::Kind::last_persisted(&machine).is_none();
        let incarnation = Incarnation { id, number: host.incarnation };
        let mut machine = Probe::new(machine, host.disk.clone(), incarnation, self.ledger.clone());
        if is_in_memory && host.setup.store_interval > 0 {
            machine = machine.with_store(&host.setup)?;
        } else if is_in_memory && self.imports(id) && id == 1 {
            // An application with an in-memory state loads the data to import at every start.
            machine.preload(&self.bootstrap.command)?;
        }
        let committed = Probe::last_persisted(&machine).map_or(0, |(position, _)| position.index);
        if let Some(applied) = Probe::applied_index(&machine).filter(|index| *index > committed) {
            let mut ledger = self.ledger.lock();
            ledger.lost_responses.extend(committed + 1..=applied);
            ledger.reached.push("restart between a stored command and its commit");
        }
        Ok(machine)
    }

    pub(super) fn handle_start(&mut self, id: u64, raft: Box<Raft>, injector: Injector) {
        let process = self.process(id);
        process.phase = Phase::Member;
        process.cluster = raft.config().cluster;
        let running = Running::new(process, raft, injector);
        let may_forget = self.may_forget(id);
        let host = self.host(id);
        let difference = host.durable.take_difference();
        let incarnation = host.incarnation;
        let config = running.raft().config();
        let text = format!(
            "{id} starts (incarnation {incarnation}, directory {}, cluster {})",
            config.id.directory_id, config.cluster
        );
        host.running = Some(running);
        if let Some(description) = difference.filter(|_| !may_forget) {
            self.violate("crash recovery", format!("replica {id}: {description}"));
        }
        self.log_event(text);
        self.begin_checks(id);
        self.check_started(id);
        self.record_start(id);
        if self.operator.joins.remove(&id).is_some() {
            self.operator.last_change = self.now;
        }
    }
}
