//! Computes this replica's report for a comparison, and limits the time that this takes.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::{Applier, ApplyWork, Checkpoints};
use crate::error::StopReason;
use crate::runtime::host::TaskKind;
use crate::runtime::panics::contain_panic;
use crate::state_machine::raw::RawStateMachine;
use crate::state_machine::replicated::build_id;
use crate::state_machine::replicated::digests::DigestReport;
use crate::workers::calls::Call;

/// The time between two comparisons is at least this many times the duration of the hashing.
const DURATION_FACTOR: u32 = 200;
/// The average rate at which a state is hashed if that blocks `apply`.
const BLOCKING_BYTES_PER_SECOND: f64 = (256 << 10) as f64;

impl<M: RawStateMachine> Applier<M> {
    /// Completes `report` with the state machine's digest, or else with a hash of its state.
    pub(super) fn hash_state(&mut self, mut report: DigestReport) {
        (report.build, report.version) = (build_id::<M>(&*self.workers.host), Some(M::VERSION));
        let started_at = self.workers.host.monotonic();
        let _timer = self.workers.calls.time(Call::Method("digest"), report.index);
        match self.state.digest() {
            Some(digest) => {
                let duration = self.workers.host.monotonic() - started_at;
                self.finish_hashing(Some(DigestReport { digest, ..report }), duration);
            }
            None => self.traverse(move |machine| {
                let digest = (M::HASHING?.state)(machine)?;
                Some(DigestReport { digest, is_automatic: true, ..report })
            }),
        }
    }

    /// Corrects `report` if the hash changes when the state is encoded and decoded. That costs as
    /// much as a snapshot, so it is checked only once two hashes differ.
    pub(super) fn check_stability(&mut self, report: DigestReport) {
        self.traverse(move |machine| {
            (M::HASHING?.is_unstable)(machine)
                .then_some(DigestReport { is_unstable: true, ..report })
        });
    }

    /// Computes a report from a copy of the state in the background, or else from the state itself.
    fn traverse(&mut self, compute: impl FnOnce(&M) -> Option<DigestReport> + Send + 'static) {
        let Some(hashing) = M::HASHING else { return };
        let compute = |machine: &M| contain_panic("encode", || compute(machine)).ok().flatten();
        let started_at = self.workers.host.monotonic();
        let _timer = self.workers.calls.time(Call::Traversal("hashing the state"), self.applied());
        // A replica that catches up meets many comparisons, whose copies must not pile up.
        if !self.comparisons.need.is_hashing
            && let Ok(Some(copy)) =
                contain_panic("snapshot", || (hashing.copy)(&self.state.machine))
        {
            let (host, queue) = (self.workers.host.clone(), self.queue.sender());
            let work = async move {
                let (report, duration) = (compute(&copy), host.monotonic() - started_at);
                let finish = move |applier: &mut Self| applier.finish_worker(report, duration);
                queue.send(ApplyWork::Call(None, Box::new(finish)));
            };
            // Without a thread, this replica's report is missing like that of a stopped one.
            self.comparisons.need.is_hashing =
                self.workers.spawn(TaskKind::Maintenance, work).is_ok();
            return;
        }
        self.state.is_encoding.store(true, Relaxed);
        let report = compute(&self.state.machine);
        self.state.is_encoding.store(false, Relaxed);
        if let Checkpoints::Snapshots(policy) = &self.checkpoints {
            let rest = policy.newest_bytes as f64 / BLOCKING_BYTES_PER_SECOND;
            self.comparisons.need.not_before = started_at + Duration::from_secs_f64(rest);
        }
        self.finish_hashing(report, self.workers.host.monotonic() - started_at);
    }

    fn finish_worker(
        &mut self,
        report: Option<DigestReport>,
        time: Duration,
    ) -> Result<(), StopReason> {
        self.comparisons.need.is_hashing = false;
        self.finish_hashing(report, time);
        self.evaluate()?;
        self.report_progress(0, Duration::ZERO);
        self.poll_snapshot_policy();
        Ok(())
    }

    fn finish_hashing(&mut self, report: Option<DigestReport>, duration: Duration) {
        let need = &mut self.comparisons.need;
        need.rest = DURATION_FACTOR * duration;
        need.not_before = need.not_before.max(self.workers.host.after(need.rest));
        if let Some(report) = report {
            self.send_report(report);
        }
    }
}
