//! Polls each woken task after a random delay, which also varies the order of the tasks.

use std::mem;

use littleraft::internal::TaskKind;
use littleraft_testing::internal::executor::TaskId;

use super::World;
use crate::clock::{MICRO, MILLI};
use crate::events::SimEvent;
use crate::host::process::Phase;
use crate::host::recorder::Record;
use crate::state_machine::Simulated;

/// The maximum time until a woken thread runs.
const WAKEUP_MAX: u64 = 30 * MICRO;

impl<M: Simulated> World<'_, M> {
    /// Schedules the woken tasks and the next timer of a host's process, if it has one.
    pub(crate) fn schedule(&mut self, id: u64) {
        let now = self.now;
        let Some(process) = self.host(id).process_at(now) else {
            return;
        };
        let incarnation = process.incarnation;
        let run = |task| SimEvent::Run { id, incarnation, task };
        for task in mem::take(&mut process.log_reads.released) {
            self.enqueue(0, run(task));
        }
        while let Some(task) = self.process(id).executor.take_woken() {
            let delay = self.task_delay(id, task);
            self.enqueue(delay, run(task));
        }
        self.schedule_timer(id);
        if self.random.chance_permille(20) {
            self.check_wakeups(id);
        }
    }

    fn schedule_timer(&mut self, id: u64) {
        let clock = self.hosts[&id].clock;
        let process = self.process(id);
        let deadline = process.executor.deadline();
        if let Some(at) = deadline.and_then(|deadline| clock.time_of(deadline.as_nanos()))
            && process.wake_at.is_none_or(|scheduled| at < scheduled)
        {
            process.wake_at = Some(at);
            let incarnation = process.incarnation;
            self.enqueue(at.saturating_sub(self.now).max(1), SimEvent::Wake { id, incarnation });
        }
    }

    /// Returns the delay before a task's next poll, which simulates the duration of its work.
    fn task_delay(&mut self, id: u64, task: TaskId) -> u64 {
        let process = self.process(id);
        let has_read = task.kind == TaskKind::ReadLog && process.log_reads.record_wakeup(task);
        let kind = match task.kind {
            // An idle worker starts a batch at once, so that later work has to wait for that batch.
            TaskKind::Apply if !process.is_applying => TaskKind::Raft,
            TaskKind::Log if !process.is_syncing => TaskKind::Raft,
            kind => kind,
        };
        let max = if has_read { self.environment.read_max } else { self.max_delay(id, kind) };
        let degradation = self.hosts[&id].degradation;
        let extra = degradation.map_or(0, |slow| slow.work_delay(kind, self.now, &mut self.random));
        extra + self.environment.delay(&mut self.random, MICRO, max)
    }

    fn max_delay(&self, id: u64, kind: TaskKind) -> u64 {
        let host = &self.hosts[&id];
        let factor = if host.is_slow { 40 } else { 1 };
        // Limit the transfer rate only during the fault phase. At a low rate, the log may be
        // compacted past each snapshot before its transfer completes.
        let limits_rate = self.faults.are_active && self.disks.is_none();
        match kind {
            TaskKind::Raft | TaskKind::Lifecycle => WAKEUP_MAX,
            TaskKind::Log => factor * self.environment.sync_max,
            TaskKind::Apply if host.has_slow_machine() => 200 * MILLI,
            TaskKind::Apply => factor * 200 * MICRO,
            TaskKind::SaveSnapshot => factor * 5 * MILLI,
            TaskKind::ReadSnapshot | TaskKind::ReceiveSnapshot if limits_rate => {
                factor * MILLI + host.setup.chunk_delay_max
            }
            _ => factor * MILLI,
        }
    }

    /// Polls a task that has not been woken. If that has any effect, it has lost a wakeup.
    fn check_wakeups(&mut self, id: u64) {
        let idle: Vec<_> = self.process(id).executor.idle().collect();
        if idle.is_empty() {
            return;
        }
        let task = self.random.pick(&idle);
        let operations = self.hosts[&id].disk.operations();
        let process = self.process(id);
        if process.executor.poll(task).is_ready()
            || process.executor.take_woken().is_some()
            || !process.recorder.take().is_empty()
            || self.hosts[&id].disk.operations() != operations
        {
            let text = format!("the {:?} task of {id} had work, but was not woken", task.kind);
            self.violate("no lost wakeups", text);
        }
    }

    /// Fires the timers that are due.
    pub(crate) fn wake(&mut self, id: u64) {
        let now = self.now;
        self.process(id).wake_at.take_if(|at| *at <= now);
        self.schedule(id);
    }

    /// Polls a task, and handles everything that it has done.
    pub(crate) fn run_task(&mut self, id: u64, task: TaskId) {
        if self.process(id).phase != Phase::Member && task.kind == TaskKind::Lifecycle {
            return self.poll_nonmember(id, task);
        }
        if task.kind == TaskKind::ReadLog && !self.admit_read(id, task) {
            return;
        }
        for record in self.poll(id, task) {
            self.handle_record(id, record);
        }
        match task.kind {
            TaskKind::Apply => self.record_interruption(id, task),
            TaskKind::MemberFile | TaskKind::Lifecycle => self.check_old_data(id),
            _ => {}
        }
    }

    fn admit_read(&mut self, id: u64, task: TaskId) -> bool {
        let host = self.host(id);
        let member = host.process.as_mut().zip(host.running.as_ref());
        member.is_none_or(|(process, running)| process.log_reads.admit(task, running.raft()))
    }

    pub(super) fn poll(&mut self, id: u64, task: TaskId) -> Vec<Record> {
        let now = self.now;
        let host = self.host(id);
        let operations = host.disk.operations();
        let slowness = if host.has_slow_machine() { 700 } else { 50 };
        let process = host.process_at(now).expect("host should have a process");
        let mut may_block = task.kind != TaskKind::Raft;
        match task.kind {
            TaskKind::Apply => {
                process.is_applying = false;
                process.executor.set_slowness(slowness);
            }
            TaskKind::Log => {
                process.is_syncing = false;
                may_block = process.log_thread.begin_poll();
            }
            _ => {}
        }
        let has_ended = process.executor.poll(task).is_ready();
        let mut records = process.recorder.take();
        let has_used_disk = self.hosts[&id].disk.operations() != operations;
        if has_used_disk && !may_block {
            let text = format!("the {:?} task of {id} used the disk on a Raft thread", task.kind);
            self.violate("Raft threads never block", text);
        } else if has_used_disk && task.kind == TaskKind::SharedSync {
            self.reach("journal synced");
        }
        // The checks need the outcome of the worker, which only the replica's own task reports.
        if has_ended && task.kind == TaskKind::Lifecycle {
            let replica =
                self.process(id).executor.woken().find(|task| task.kind == TaskKind::Raft);
            records.extend(replica.into_iter().flat_map(|task| self.poll(id, task)));
        }
        records
    }

    /// Handles an action of a process, unless an earlier one has ended that process.
    pub(super) fn handle_record(&mut self, id: u64, record: Record) {
        let host = self.host(id);
        let Some(process) = &mut host.process else {
            return;
        };
        match record {
            Record::Opening => self.handle_opening(id),
            Record::Started(raft, injector) => self.handle_start(id, raft, injector),
            Record::Step(raft, outputs) => self.handle_step(id, raft, outputs),
            Record::Syncing => process.is_syncing = true,
            Record::Applying => process.is_applying = true,
            Record::LogFull => self.reach("write blocked by a full disk"),
            Record::Read(index) => {
                let running = host.running.as_ref();
                if running.is_some_and(|running| running.interrupted_at == Some(index)) {
                    self.reach("slow batch split for a read");
                }
            }
            Record::Sent(outbox) => self.send_between_steps(id, outbox),
            Record::Stopping(reason) => self.handle_stopping(id, &reason),
            Record::Repairing(corruption) => self.handle_repair(id, &corruption),
            Record::Ended(error) => self.handle_end(id, &error),
        }
    }

    /// Detects that the applier has yielded in the middle of a batch, by waking itself.
    fn record_interruption(&mut self, id: u64, applier: TaskId) {
        let process = self.process(id);
        let has_yielded =
            !process.is_applying && process.executor.woken().any(|task| task == applier);
        process.is_applying |= has_yielded;
        if let Some(running) = &mut self.host(id).running {
            running.interrupted_at = has_yielded.then(|| running.applied());
        }
        if has_yielded {
            self.reach("batch interrupted");
        }
    }
}
