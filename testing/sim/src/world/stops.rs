//! Checks why replicas stop, and restarts them as a supervisor or an operator would.

use std::panic::resume_unwind;

use littleraft::error::{StartError, StopReason};
use littleraft::internal::FatalCause;

use super::World;
use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::host::process::{Phase, each};
use crate::state_machine::Simulated;

impl<M: Simulated> World<'_, M> {
    /// Requests a graceful shutdown.
    pub(crate) fn request_stop(&mut self, id: u64) {
        self.with_process(id, |process| {
            process.is_stop_requested = true;
            drop(each!(&process.replica, replica => replica.stop()));
        });
    }

    /// Handles a member that has stopped, although its workers may still be running.
    pub(super) fn handle_stopping(&mut self, id: u64, reason: &StopReason) {
        propagate_panic(reason);
        self.process(id).log_reads.stop();
        self.check_old_data(id);
        match reason {
            StopReason::Requested if self.process(id).is_stop_requested => {}
            StopReason::Removed if self.faults.got_forged_removal.remove(&id) => {
                self.reach("replica stopped by a forged removal notice");
                self.kill(id);
            }
            _ if is_caused_by_peer(reason) => self.handle_stop_by_peer(id, reason),
            _ => self.handle_failure(id, reason),
        }
        self.host(id).running = None;
    }

    /// Handles a replica that has stopped permanently.
    pub(super) fn handle_end(&mut self, id: u64, error: &StartError) {
        if let StartError::Stopped(reason) = error {
            propagate_panic(reason);
        }
        let is_repairing = self.hosts[&id].repair.is_some();
        let process = self.process(id);
        let was_member = process.phase == Phase::Member;
        let is_requested = process.is_stop_requested;
        self.host(id).halt();
        match error {
            _ if self.hosts[&id].disk.has_failed_operation() => {
                self.stop_after_disk_failure(id, &error.to_string())
            }
            StartError::Stopped(_) if is_requested => {
                self.reach("graceful shutdown completed");
                self.log_event(format!("{id} has shut down"));
                self.hosts[&id].disk.restart_process();
                self.restart_later(id);
            }
            // The reason has already been checked.
            StartError::Stopped(_) if was_member => return,
            StartError::NotAccepted(_) => return self.handle_start_error(id, error),
            _ if is_repairing => return self.abandon_repair(id, error),
            _ => return self.handle_start_error(id, error),
        }
        // The shutdown may have outlasted the restart at the end of the fault phase.
        if !self.faults.are_active {
            // Two starts for each failure would multiply while the replica cannot start.
            self.queue.cancel(|event| matches!(event, SimEvent::Start(of) if *of == id));
            self.enqueue(MILLI, SimEvent::Start(id));
        }
    }

    fn handle_stop_by_peer(&mut self, id: u64, reason: &StopReason) {
        let is_replaced = reason.fatal_cause() == Some(&FatalCause::Replaced);
        if *reason == StopReason::Removed || is_replaced {
            self.check_removal(id);
        }
        let host = self.host(id);
        host.running = None;
        host.last_error = reason.to_string();
        self.log_event(format!("{id} stops: {reason}"));
        match reason {
            _ if self.disks.is_some() => self.check_stop(id, reason),
            StopReason::Removed => {
                self.host(id).is_decommissioned = true;
                self.reach("replica removed");
            }
            // A delayed join request has taken its place while it was an unreachable replacement.
            _ if is_replaced => {
                self.log_event(format!("the operator wipes {id}"));
                self.wipe_volume(id);
            }
            _ => self.violate("no unexpected stops", format!("replica {id} stopped: {reason}")),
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

    /// Handles a member that stopped with an error.
    fn handle_failure(&mut self, id: u64, reason: &StopReason) {
        let is_repairable = matches!(
            reason.fatal_cause(),
            Some(FatalCause::Corrupt(_) | FatalCause::CorruptState(_))
        );
        if self.hosts[&id].disk.has_failed_operation() && !is_repairable {
            // It is restarted once its workers have finished.
            return self.record_fault();
        }
        if self.disks.is_some() && matches!(reason.fatal_cause(), Some(FatalCause::Diverged { .. }))
        {
            self.record_divergence(id);
        }
        self.handle_error(id, &reason.to_string(), is_repairable);
    }

    /// Handles an error, which is a violation unless a disk failure or corruption has caused it.
    pub(super) fn handle_error(&mut self, id: u64, error: &str, is_repairable: bool) {
        if self.hosts[&id].disk.has_failed_operation() {
            self.stop_after_disk_failure(id, error);
        } else if self.is_corrupted(id) {
            self.handle_corruption(id, error, is_repairable);
        } else {
            self.violate("no unexpected stops", format!("replica {id} stopped: {error}"));
        }
    }

    /// Stops a replica after a disk failure. Unless the power failed, all written data remains in
    /// the page cache.
    pub(super) fn stop_after_disk_failure(&mut self, id: u64, error: &str) {
        self.reach("replica stopped by a disk failure");
        self.log_event(format!("{id} stops: {error}"));
        self.restart_later(id);
        self.record_fault();
        let disk = &self.hosts[&id].disk;
        if disk.has_lost_power() {
            disk.cut_power(&mut self.random);
        } else {
            disk.restart_process();
        }
    }

    /// Ends the process of a host, and restarts it later.
    pub(crate) fn restart_later(&mut self, id: u64) {
        self.host(id).halt();
        let environment = self.environment;
        let random = &mut self.random;
        let after = environment.delay(random, MILLI, environment.downtime_max);
        self.enqueue(after, SimEvent::Start(id));
    }
}

fn is_caused_by_peer(reason: &StopReason) -> bool {
    use FatalCause::{ClusterConflict, ClusterLostEntries, PredecessorRunning, Replaced};
    *reason == StopReason::Removed
        || matches!(
            reason.fatal_cause(),
            Some(
                Replaced
                    | ClusterConflict { .. }
                    | ClusterLostEntries { .. }
                    | PredecessorRunning { .. }
            )
        )
}

/// Fails the run if the replica has caught a panic, which no fault justifies.
fn propagate_panic(reason: &StopReason) {
    if matches!(reason.fatal_cause(), Some(FatalCause::Panic(_) | FatalCause::Command { .. })) {
        resume_unwind(Box::new(reason.to_string()));
    }
}
