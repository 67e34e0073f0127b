//! The steps of a replica that has no engine, and the faults injected into them.

use std::fmt::Debug;
use std::io;

use littleraft::error::StartError;
use littleraft::internal::{MemberFileWriter, Step};
use littleraft::raw::RawStateMachine;
use littleraft_core::Input;
use littleraft_core::join::{JoinOutcome, JoinRejection};
use littleraft_core::message::Body;
use littleraft_engine::raw::Kind;
use littleraft_engine::{Corruption, EngineInput};

use super::any_replica::AnyReplica;
use super::disk::Failure;
use super::fault::Fault;
use super::ledger::Incarnation;
use super::node::{Advanced, AnyNode, SimHost};
use super::probe::Probe;
use super::stall::Stall;
use super::world::{SimEvent, World};
use crate::clock::MILLI;
use crate::random::Random;

/// What a node does in its next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Opening,
    /// It keeps waiting, unless it is the founder and creates the cluster.
    Waiting,
    /// It receives a reply that accepts a data directory.
    Entering,
    Repairing,
}

impl Phase {
    fn of<M: RawStateMachine<Response: Debug>>(
        node: &AnyNode<M>,
        input: Option<&EngineInput<Probe<M>>>,
    ) -> Self {
        let body = match input {
            Some(EngineInput::Raft(Input::Message(message))) => Some(&message.body),
            _ => None,
        };
        match body {
            _ if node.corruption().is_some() => Self::Repairing,
            _ if node.deadline().is_none() => Self::Opening,
            Some(Body::JoinReply(reply)) if matches!(reply.outcome, JoinOutcome::Accepted(_)) => {
                Self::Entering
            }
            _ => Self::Waiting,
        }
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Starts the initial members, the clients and the operator.
    pub(super) fn start_all(&mut self) {
        self.start_initial_members();
        self.at(MILLI, SimEvent::Query);
        self.at(MILLI, SimEvent::Supervise);
    }

    /// Starts a process on this host, unless it has one.
    pub(super) fn start(&mut self, id: u64) {
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        if host.running.is_some() || host.node.is_some() || host.is_gone {
            return;
        }
        host.start += 1;
        host.busy.clear();
        (host.next_deadline, host.joiner, host.repair) = (None, None, None);
        host.stall = Stall::default();
        host.clock.offset = self.random.below(1 << 40);
        let former = self
            .member_file(id)
            .map(|file| file.members)
            .unwrap_or_default();
        self.host(id).former_members = former.ids().map(|member| member.replica.0).collect();
        self.host(id).node = Some(self.new_node(id));
        self.advance(id, None);
        if self.hosts[&id].setup.initializes {
            self.initialize(id);
        }
    }

    /// Lets a node without an engine take its next steps. The power may fail at any disk operation.
    pub(super) fn advance(&mut self, id: u64, input: Option<EngineInput<Probe<M>>>) {
        let Some(node) = self.host(id).node.take() else {
            return;
        };
        let (phase, state) = (Phase::of(&node, input.as_ref()), node.cluster_of_state());
        self.note_failed_reads(id, "read error while running");
        self.maybe_fail_power(id);
        self.hosts[&id]
            .durable
            .allow_compaction(self.is_corrupted(id));
        let operations = self.hosts[&id].disk.operations();
        let mut host = SimHost {
            random: Random::new(self.random.next()),
            world: self,
            id,
            outbox: Vec::new(),
        };
        let advanced = node.advance(&mut host, input);
        for (address, message) in host.outbox {
            self.note_join_message(id, &message, state.is_some());
            if let Some(to) = self.recipient(&address, &message) {
                self.send(id, to, message);
            }
        }
        // The power may have failed even if the replica did not detect it.
        let has_power = self.hosts[&id].disk.cancel_power_failure();
        self.note_failed_reads(id, "read error during startup");
        if self.hosts[&id].disk.operations() != operations {
            self.check_moved_data(id);
            self.check_entry(id, phase, state.is_some());
        }
        match advanced {
            Advanced::Started(running, writer) if has_power => self.started(id, running, writer),
            Advanced::NotStarted(node, step) if has_power => self.stepped(id, node, step),
            advanced => {
                drop(advanced);
                self.reach(match phase {
                    Phase::Opening => "power failure during startup",
                    Phase::Waiting if self.imports(id) => "power failure during an import",
                    Phase::Waiting => "power failure during a bootstrap",
                    Phase::Entering => "power failure while entering a cluster",
                    Phase::Repairing => "power failure during a repair",
                });
                self.stop_after_disk_failure(id, "simulated power failure");
            }
        }
    }

    /// Handles a step that has started no engine.
    fn stepped(&mut self, id: u64, node: AnyNode<M>, step: Step) {
        match step {
            Step::Failed(error) => {
                drop(node);
                self.failed_to_start(id, &error);
            }
            Step::Abandoned(error, _) => {
                drop(node);
                self.abandon_repair(id, &error);
            }
            Step::FoundCorruption => {
                let found = node.corruption().cloned();
                let found = found.expect("node should be repairing");
                self.host(id).node = Some(node);
                self.handle_error(id, &found.to_string(), Some(found));
            }
            Step::Repaired => {
                self.host(id).node = Some(node);
                self.finish_move(id);
            }
            Step::Waiting(error) => self.wait(id, node, error.to_string()),
            Step::Continue | Step::Started => unreachable!("node should have taken all its steps"),
        }
    }

    /// Schedules the next step of a joining replica, or occasionally interrupts it.
    fn wait(&mut self, id: u64, node: AnyNode<M>, reason: String) {
        let (now, host) = (self.now, self.host(id));
        let deadline = node.deadline().expect("node should be joining");
        let (is_repairing, start) = (node.corruption().is_some(), host.start);
        host.node = Some(node);
        if host.next_deadline.is_none() {
            let wake = host.clock.reaches(deadline).unwrap_or(now);
            host.next_deadline = Some(wake);
            self.at(wake.saturating_sub(now), SimEvent::Wake { id, start });
        }
        self.journal
            .detail(now, format_args!("{id} waits: {reason}"));
        self.host(id).last_error = reason;
        let allows = |fault| self.injects_faults && self.faults.allows(fault);
        if is_repairing && allows(Fault::Wipe) && self.random.chance(20) {
            self.wipe(id);
        } else if allows(Fault::Kill) && self.random.chance(10) {
            self.reach(if is_repairing {
                "replica stopped during a repair"
            } else {
                "replica killed while joining"
            });
            self.log_event(format!("{id} is killed while it waits"));
            self.kill(id);
        }
    }

    fn failed_to_start(&mut self, id: u64, error: &StartError) {
        let text = error.to_string();
        let is_corrupt = Corruption::of_start(error).is_some();
        let needs_operator = is_corrupt && !self.hosts[&id].setup.heals;
        let is_misplaced = matches!(
            error,
            StartError::NotAccepted {
                reason: JoinRejection::OtherAddress(_),
                ..
            }
        );
        if self.hosts[&id].disk.has_failed_operation() {
            self.stop_after_disk_failure(id, &text);
        } else if needs_operator && self.is_corrupted(id) {
            self.found_corruption(id, &text, None);
        } else if is_misplaced && self.faults.allows(Fault::Members) {
            self.log_event(format!("{id} refuses to start: {text}"));
            self.down(id);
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

    /// Occasionally schedules a power failure during the next step.
    fn maybe_fail_power(&mut self, id: u64) {
        let is_allowed = self.injects_faults && self.faults.allows(Fault::PowerCut);
        let permille = if self.hosts[&id].repair.is_some() {
            700
        } else if self.hosts[&id].joiner.is_some() {
            300
        } else {
            100
        };
        if is_allowed && self.random.chance(permille) {
            let after = self.random.below(25);
            self.hosts[&id].disk.fail_after(after, Failure::Power);
        }
    }

    /// Opens the state machine of a host.
    pub(super) fn machine(&self, id: u64) -> io::Result<Probe<M>> {
        let host = &self.hosts[&id];
        let machine = (self.make)(&host.disk)?;
        let is_in_memory = M::Kind::last_persisted(&machine).is_none();
        let incarnation = Incarnation {
            id,
            start: host.start,
        };
        let mut machine = Probe::new(machine, host.disk.clone(), incarnation, self.ledger.clone());
        if is_in_memory && host.setup.stored_every > 0 {
            machine = machine.kept(&host.setup)?;
        } else if is_in_memory && self.imports(id) && id == 1 {
            // An application with an in-memory state loads the data to import at every start.
            machine.preload(&self.bootstrap.command)?;
        }
        let committed = Probe::last_persisted(&machine).map_or(0, |(position, _)| position.index);
        if let Some(applied) = Probe::applied_index(&machine).filter(|index| *index > committed) {
            let mut ledger = self.ledger.open();
            ledger.lost_responses.extend(committed + 1..=applied);
            ledger
                .reached
                .push("restart between a stored command and its commit");
        }
        Ok(machine)
    }

    fn started(&mut self, id: u64, running: AnyReplica<M>, writer: Option<MemberFileWriter>) {
        let may_forget = self.may_forget(id);
        let host = self.host(id);
        let (difference, start) = (host.durable.take_difference(), host.start);
        let config = running.raft().config();
        let text = format!(
            "{id} starts (incarnation {start}, directory {}, cluster {})",
            config.id.directory_id, config.cluster
        );
        (host.running, host.member_file, host.repair) = (Some(running), writer, None);
        if let Some(what) = difference.filter(|_| !may_forget) {
            self.violate("crash recovery", format!("replica {id}: {what}"));
        }
        self.log_event(text);
        self.begin_checks(id);
        self.check_started(id);
        self.note_start(id);
        if self.joins.remove(&id).is_some() {
            self.last_change = self.now;
        }
        self.wake(id);
    }

    /// Stops a replica after a disk failure. Unless the power failed, all written data remains in
    /// the page cache.
    pub(super) fn stop_after_disk_failure(&mut self, id: u64, error: &str) {
        self.reach("replica stopped by a disk failure");
        self.log_event(format!("{id} stops: {error}"));
        self.down(id);
        self.note_fault();
        let disk = &self.hosts[&id].disk;
        if disk.has_lost_power() {
            disk.cut_power(&mut self.random);
        } else {
            disk.survive_kill();
        }
    }

    /// Ends the process of a host, and restarts it later.
    pub(super) fn down(&mut self, id: u64) {
        self.host(id).halt();
        let (environment, random) = (self.environment, &mut self.random);
        let after = environment.some(random, MILLI, environment.down_max);
        self.at(after, SimEvent::Start(id));
    }
}
