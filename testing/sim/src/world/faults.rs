//! Starts and ends the basic faults: crashes, stalls and partitions.

use std::collections::BTreeSet;
use std::mem;

use littleraft_core::{Input, Timing};
use littleraft_testing::internal::disk::{Failure, SimDisk};

use super::World;
use crate::clock::{MILLI, SECOND};
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::host::process::Phase;
use crate::host::stall::Stall;
use crate::state_machine::Simulated;

impl<M: Simulated> World<'_, M> {
    /// Injects a fault that lasts until [`end_faults`](Self::end_faults). A kill lasts until the
    /// host is started again.
    pub(crate) fn inject_lasting_fault(&mut self, id: u64, kind: Fault) {
        match kind {
            Fault::Pause => self.stall(id).is_paused = true,
            Fault::HungDisk => self.stall(id).disk_hangs = true,
            Fault::Kill => {
                self.kill_process(id);
                let is_start = |event: &SimEvent| matches!(event, SimEvent::Start(of) if *of == id);
                self.queue.cancel(is_start);
            }
            // The replica can send but not receive.
            Fault::OneWay => {
                let others = self.hosts.keys().copied();
                self.network.cut.extend(others.map(|other| (other, id)));
            }
            Fault::Isolated => self.network.separate(id, self.hosts.keys().copied()),
            _ => unreachable!("{kind:?} should not be a lasting fault"),
        }
    }

    pub(crate) fn kill(&mut self, id: u64) {
        self.kill_process(id);
        self.restart_later(id);
    }

    fn kill_process(&mut self, id: u64) {
        self.crash(id);
        self.hosts[&id].disk.restart_process();
    }

    pub(crate) fn cut_power(&mut self, id: u64) {
        self.crash(id);
        self.hosts[&id].disk.cut_power(&mut self.random);
        self.restart_later(id);
    }

    /// Ends the process of a host, without restarting it.
    pub(crate) fn crash(&mut self, id: u64) {
        let host = self.hosts.get_mut(&id).expect("replica should exist");
        host.process_at(self.now);
        if let Some(mut process) = host.process.take() {
            if process.phase == Phase::Member {
                process.executor.interrupt(&mut self.random);
            } else {
                // Its steps must be checked, so `poll_nonmember` interrupts those.
                host.disk.fail_after(0, Failure::Power);
            }
        }
        host.repair = None;
        if host.running.take().is_some() {
            self.report_crash(id);
        }
    }

    /// In half of the cases, notifies the other replicas of a crash, as a transport would.
    fn report_crash(&mut self, peer: u64) {
        if self.random.chance_permille(500) {
            return;
        }
        let running: Vec<u64> = self.running().collect();
        for id in running {
            let after = self.random.below(10 * MILLI);
            let address = self.addresses.address_of(peer);
            self.enqueue(after, SimEvent::Crashed { id, address });
        }
    }

    pub(crate) fn isolate(&mut self, id: u64) {
        // False reports must not affect safety, and in particular not leases.
        if self.hosts[&id].running.is_some() {
            self.report_crash(id);
        }
        self.network.separate(id, self.hosts.keys().copied());
        self.end_faults_later(id);
    }

    /// Partitions the replicas in `ours` from the other replicas, and schedules the end of the
    /// partition.
    pub(crate) fn partition(&mut self, ours: &BTreeSet<u64>, duration: u64) {
        let others = self.hosts.keys().filter(|id| !ours.contains(id));
        for other in others {
            self.network.separate(*other, ours.iter().copied());
        }
        for &id in ours {
            self.enqueue(duration, SimEvent::EndFaults(id));
        }
    }

    pub(crate) fn stall(&mut self, id: u64) -> &mut Stall {
        &mut self.host(id).stall
    }

    /// Starts or stops holding back the results of a running replica's log reads.
    pub(crate) fn delay_reads(&mut self, id: u64, are_delayed: bool) {
        if let Some(running) = &self.hosts[&id].running {
            let term = running.raft().term();
            self.with_process(id, |process| process.log_reads.hold_all(are_delayed, term));
        }
    }

    /// Changes the timeouts of only this replica, as a restart with other settings would.
    pub(crate) fn set_own_timing(&mut self, id: u64, timing: Timing) {
        self.inject(id, |injector| injector.input(Input::SetTiming(timing)));
    }

    pub(crate) fn replace_disk(&mut self, id: u64, disk: SimDisk) {
        let host = self.host(id);
        host.disk = disk;
        host.durable.forget();
    }

    pub(crate) fn end_faults_later(&mut self, id: u64) {
        self.end_faults_within(id, 50 * MILLI, 3 * SECOND);
    }

    pub(crate) fn end_faults_within(&mut self, id: u64, min: u64, max: u64) {
        let after = self.random.between(min, max);
        self.enqueue(after, SimEvent::EndFaults(id));
    }

    pub(crate) fn end_faults(&mut self, id: u64) {
        self.network.reconnect(id);
        if let Some(host) = self.hosts.get_mut(&id) {
            host.is_slow = false;
            host.work.set([]);
            host.has_delayed_inbound = false;
            host.disk.set_free_space(None);
            host.disk.fail_reads(None);
            self.delay_reads(id, false);
            self.record_failed_reads(id, "read error while running");
            self.resume(id);
            self.schedule(id);
        }
    }

    /// Resumes a stalled replica. Deferred events run in random order, because in production they
    /// are handled by different threads.
    fn resume(&mut self, id: u64) {
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        let stall = mem::take(&mut host.stall);
        if stall.is_paused {
            self.checks.record_resume(id, self.now);
        }
        for event in stall.into_deferred() {
            let after = self.random.below(2 * MILLI);
            self.enqueue(after, event);
        }
    }

    pub(crate) fn end_all_faults(&mut self) {
        self.log_event("all faults have ended".into());
        self.environment = self.environment.calm();
        self.faults.isolate_leaders_until = 0;
        // A scheduled `EndFaults` would prematurely end the faults that later scenarios inject. The
        // other events belong to a fault that is being set up, and would schedule one.
        let is_cancelled = |event: &SimEvent| {
            let is_fault = matches!(event, SimEvent::IsolateLeader(_) | SimEvent::Isolate(_));
            is_fault || matches!(event, SimEvent::EndFaults(_) | SimEvent::RequestTo(_))
        };
        self.queue.cancel(is_cancelled);
        for id in self.host_ids() {
            self.end_faults(id);
            // Cancel any pending disk failure. An idle replica rarely writes, so the failure might
            // otherwise be triggered long after the fault phase has ended.
            self.hosts[&id].disk.cancel_failure();
            self.enqueue(MILLI, SimEvent::Start(id));
        }
    }
}
