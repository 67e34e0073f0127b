//! Schedules and runs the components of running replicas, and handles their stops.

use std::fmt::Debug;

use littleraft::error::StopReason;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::status::State;
use littleraft_engine::{Corruption, EngineInput};

use super::checks::Step;
use super::host::{Host, time};
use super::probe::Probe;
use super::replica::Part;
use super::world::{SimEvent, World};
use crate::clock::{MICRO, MILLI};

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Signals that a replica's deadline has passed.
    pub(super) fn wake(&mut self, id: u64) {
        let running = self
            .hosts
            .get_mut(&id)
            .and_then(|host| host.running.as_mut());
        if let Some(running) = running {
            running.wake();
            self.schedule(id);
        } else {
            self.advance(id, None);
        }
    }

    pub(super) fn give(&mut self, id: u64, input: EngineInput<Probe<M>>) {
        let running = self
            .hosts
            .get_mut(&id)
            .and_then(|host| host.running.as_mut());
        if let Some(running) = running {
            running.give(input);
            self.schedule(id);
        } else if self.hosts.get(&id).is_some_and(Host::is_joining) {
            self.advance(id, Some(input));
        }
    }

    /// Schedules the next work item of each of a replica's components.
    pub(super) fn schedule(&mut self, id: u64) {
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        let Some(running) = &host.running else {
            return;
        };
        let slow = if host.is_slow { 40 } else { 1 };
        let environment = self.environment;
        // Limit the transfer rate only during the fault phase. At a low rate, the log may be
        // compacted past each snapshot before its transfer completes.
        let pause = if self.injects_faults && self.disks.is_none() {
            host.setup.piece_pause_max
        } else {
            MILLI
        };
        let store_max = if running.is_reading() {
            environment.read_max
        } else {
            slow * MILLI
        };
        let apply_max = if host.is_slow && host.setup.has_slow_machine {
            200 * MILLI
        } else {
            slow * 200 * MICRO
        };
        let mut todo = Vec::new();
        for (part, most) in [
            (Part::Core, 30 * MICRO),
            (Part::Log, slow * environment.flush_max),
            (Part::Store, store_max),
            (Part::Applier, apply_max),
            (Part::Saver, slow * 5 * MILLI),
            (Part::Sender, pause),
        ] {
            if running.has_work(part) && host.busy.insert(part) {
                let delay = host.degradation.map_or(0, |degradation| {
                    degradation.work_delay(part, self.now, &mut self.random)
                });
                todo.push((
                    delay + environment.some(&mut self.random, MICRO, most),
                    SimEvent::Run {
                        id,
                        start: host.start,
                        part,
                    },
                ));
            }
        }
        let wake = running
            .deadline()
            .and_then(|deadline| host.clock.reaches(deadline));
        let earlier =
            wake.filter(|wake| host.next_deadline.is_none_or(|scheduled| *wake < scheduled));
        // A busy engine needs no wake-up event, because it checks its deadline each time it runs.
        if let Some(wake) = earlier.filter(|_| !host.busy.contains(&Part::Core)) {
            host.next_deadline = Some(wake);
            todo.push((
                wake.saturating_sub(self.now),
                SimEvent::Wake {
                    id,
                    start: host.start,
                },
            ));
        }
        todo.into_iter()
            .for_each(|(after, due)| self.at(after, due));
    }

    pub(super) fn run_part(&mut self, id: u64, start: u64, part: Part) {
        let now = self.now;
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        if host.start != start {
            return;
        }
        host.busy.remove(&part);
        let now = time(now, host);
        let Some(running) = &mut host.running else {
            return;
        };
        running.set_machine_slow(host.is_slow && host.setup.has_slow_machine);
        let output = match running.run(part, now, &mut self.random) {
            Ok(output) => output,
            Err(reason) => return self.failed(id, &reason),
        };
        if let Some(leader) = output.deserted {
            let text =
                format!("{id} started a campaign despite recent contact with its leader {leader}");
            return self.violate("no disruptive campaigns", text);
        }
        let (cluster, progress) = (running.raft().config().cluster, running.progress());
        let checks = if cluster == self.cluster {
            Some(&mut self.checks)
        } else {
            self.bootstrap.candidates.get_mut(&cluster)
        };
        let step = Step {
            now: self.now,
            id: ReplicaId(id),
            raft: running.raft(),
            sends: &output.messages,
            write: output.write.as_ref(),
        };
        let checked = match (checks.filter(|_| !self.ledger.open().is_closed), part) {
            (Some(checks), Part::Core) => checks.stepped(&step),
            (Some(checks), Part::Log) => checks.flushed(step.id, step.sends),
            _ => Ok(()),
        };
        if let Err(violation) = checked {
            return self.violate(violation.invariant, violation.what);
        }
        if progress.state == State::Leader {
            self.check_first_commit(id);
        }
        let is_stopping = output.stop == Some(StopReason::Requested);
        if let Some(reason) = output.stop.filter(|_| !is_stopping) {
            return self.ended(id, &reason);
        }
        if progress.state == State::Leader && cluster == self.cluster {
            self.leads(id, progress.term);
            self.schedule_change_partition(id);
        }
        if part == Part::Core {
            self.observe_volume(id);
        }
        self.pause_in_round(id, &output.messages);
        self.send_from(id, output.messages);
        if output.record_members && !is_stopping {
            self.record_members(id);
        }
        if is_stopping && self.injects_faults {
            self.at(0, SimEvent::Stop { id, start });
        }
        self.schedule(id);
        let counted = output.noted.into_iter().chain(output.reached);
        counted.for_each(|what| self.reach(what));
        if output.begins_snapshot {
            let after = self.random.between(MILLI, 100 * MILLI);
            self.at(after, SimEvent::Interrupt(id));
        }
    }

    /// Handles a stop requested by the replica's engine.
    pub(super) fn ended(&mut self, id: u64, reason: &StopReason) {
        if self.is_corrupted(id) && Corruption::of(reason).is_some() {
            self.reach("unreadable old data led to a repair");
            return self.failed(id, reason);
        }
        let is_removed = *reason == StopReason::Removed;
        if is_removed && self.got_forged_removal.remove(&id) {
            self.reach("replica stopped by a forged removal notice");
            return self.kill(id);
        }
        let is_replaced = *reason == StopReason::Replaced;
        if is_removed || is_replaced {
            self.check_removal(id);
        }
        self.record_stop(id, reason);
        let host = self.host(id);
        (host.running, host.last_error) = (None, reason.to_string());
        self.log_event(format!("{id} stops: {reason}"));
        if self.disks.is_some() {
            self.check_stop(id, reason);
        } else if is_removed {
            self.host(id).is_gone = true;
            self.reach("replica removed");
        } else if is_replaced {
            // A delayed claim has displaced it while it was a silent replacement.
            self.log_event(format!("the operator wipes {id}"));
            self.wipe_volume(id);
        } else {
            self.violate(
                "no unexpected stops",
                format!("replica {id} stopped: {reason}"),
            );
        }
    }

    /// Checks that the cluster has removed the data directory of a replica that stops as removed.
    fn check_removal(&self, id: u64) {
        let running = self.hosts[&id].running.as_ref();
        let config = running.expect("replica should be running").raft().config();
        if config.cluster == self.cluster && !self.checks.has_removed(config.id) {
            let text = format!("replica {id} stopped as removed, but no such change is committed");
            self.violate("no unexpected stops", text);
        }
    }

    /// Lets a stopping replica record the reason next to its log.
    pub(super) fn record_stop(&mut self, id: u64, reason: &StopReason) {
        if let Some(running) = &self.hosts[&id].running {
            running.status().engine_stopped(reason.clone());
            self.stop_marker(id).record(reason);
        }
        self.record_members(id);
    }

    /// Handles a replica that stopped with an error. The stop is a violation unless it was caused
    /// by a disk failure or corruption.
    fn failed(&mut self, id: u64, reason: &StopReason) {
        match reason {
            _ if self.disks.is_none() || self.hosts[&id].disk.has_failed_operation() => {}
            StopReason::Diverged { .. } => self.note_divergence(id, reason),
            _ => {}
        }
        self.handle_error(id, &reason.to_string(), Corruption::of(reason));
    }

    /// Like `failed`, with the corruption that was `found`, if any.
    pub(super) fn handle_error(&mut self, id: u64, error: &str, found: Option<Corruption>) {
        match self.hosts[&id].disk.has_failed_operation() {
            true => self.stop_after_disk_failure(id, error),
            false if self.is_corrupted(id) => self.found_corruption(id, error, found),
            false => self.violate(
                "no unexpected stops",
                format!("replica {id} stopped: {error}"),
            ),
        }
    }

    fn leads(&mut self, id: u64, term: u64) {
        match self.leaders.insert(term, id) {
            Some(other) if other != id => {
                let text = format!("replicas {other} and {id} are both leader of term {term}");
                self.violate("election safety", text);
            }
            Some(_) => {}
            None => {
                self.reach("leader elected");
                self.log_event(format!("{id} becomes leader of term {term}"));
                if self.now < self.strand_until {
                    let most = self.random.pick(&[MILLI, 20 * MILLI, 200 * MILLI]);
                    let after = self.random.below(most);
                    self.at(after, SimEvent::Strand(id));
                }
                self.rush_to(id);
            }
        }
    }
}
