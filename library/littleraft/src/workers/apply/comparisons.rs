//! The applier's part in the comparisons of the replicas: it hashes the state when the log requests
//! that, evaluates the reports, and pauses the replica if they show that it has diverged.
//!
//! A diverged replica applies no further entries. If it restarts with another executable, which may
//! have corrected a false alarm, it applies entries again. It still serves nothing and reports no
//! digest until another replica has reported the same state.

use std::any::type_name;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use littleraft_core::{Codec, Entry, Instant, LogId, ReplicaId};

use super::{Applier, ApplyWork, Checkpoints};
use crate::config::Config;
use crate::error::{FatalCause, StartError, StopReason, StorageError};
use crate::runtime::host::{Host, TaskKind};
use crate::runtime::panics::contain_panic;
use crate::state_machine::encoding::hash::hash;
use crate::state_machine::raw::RawStateMachine;
use crate::state_machine::replicated::ReplicatedState;
use crate::state_machine::replicated::comparison::{Comparison, Verdict};
use crate::state_machine::replicated::digests::{
    DigestCommand, DigestMismatch, DigestReport, Divergence,
};
use crate::status::ApplyError;
use crate::storage::pause_marker::PauseMarker;
use crate::workers::{ComparisonNeed, Report};

/// The maximum number of comparisons while the state is unchanged. A comparison is repeated in case
/// reports were lost or members were unavailable, but each one writes to the log. The limit ensures
/// that an idle cluster eventually stops writing.
const ATTEMPTS: u32 = 3;
/// The time between two comparisons is at least this many times the duration of the hashing.
const DURATION_FACTOR: u32 = 200;

/// What a replica knows from its comparisons.
pub(crate) struct Comparisons {
    /// This replica and its process, if comparisons are enabled.
    own: Option<(ReplicaId, u64)>,
    stop_on_divergence: bool,
    /// The number of comparisons left for the current state.
    attempts_left: u32,
    need: ComparisonNeed,
    current: Option<Comparison>,
    /// A digest that has not been reported yet.
    unsent: Option<DigestReport>,
    /// The last index at which a majority had this replica's digest.
    last_match: Option<u64>,
    last_mismatch: Option<DigestMismatch>,
    /// Set if the state has diverged, and must not be used.
    pub(crate) divergence: Option<Divergence>,
    file: PauseMarker,
}

impl Comparisons {
    /// Resumes the pause of an earlier run, unless the application has opted out of the comparison
    /// that has caused it. This may block.
    pub(crate) fn open<M: RawStateMachine>(
        state: &ReplicatedState<M>,
        file: PauseMarker,
        config: &Config,
        host: &dyn Host,
    ) -> Result<Self, StartError> {
        let mut divergence = file.read()?;
        let is_obsolete = |found: &mut Divergence| {
            let is_replaced = found.ours.is_automatic && !found.has_equal_state;
            config.digest_interval.is_none() || (is_replaced && state.digest().is_some())
        };
        if divergence.take_if(is_obsolete).is_some() {
            file.remove().map_err(StorageError::from)?;
        }
        if let Some(found) = &mut divergence {
            found.has_new_build = found.ours.build != build_id::<M>(host);
        }
        Ok(Self {
            own: None,
            stop_on_divergence: config.stop_on_divergence,
            attempts_left: 0,
            need: ComparisonNeed { is_possible: M::HASHING.is_some(), ..ComparisonNeed::default() },
            current: None,
            unsent: None,
            last_match: None,
            last_mismatch: divergence.map(|Divergence { ours, peer, .. }| DigestMismatch {
                index: ours.index,
                peer,
                is_outvoted: false,
            }),
            divergence,
            file,
        })
    }

    /// Takes part in the comparisons that name `process`.
    pub(crate) fn enable<M: RawStateMachine>(
        &mut self,
        id: ReplicaId,
        process: u64,
        state: &mut ReplicatedState<M>,
    ) {
        self.own = Some((id, process));
        // The first comparison covers the responses since the start of the log.
        if state.position().index == 0 {
            state.restart_response_hash();
        }
    }

    /// Returns whether the state has diverged under this executable, so that no more entries are
    /// applied.
    pub(super) fn is_paused(&self) -> bool {
        self.divergence.is_some_and(|found| !found.has_new_build)
    }

    /// Records that an entry other than a digest command was applied.
    pub(super) fn record_state_change(&mut self) {
        self.attempts_left = ATTEMPTS;
    }

    /// Discards the current comparison, because its result can no longer be used.
    pub(super) fn forget(&mut self) {
        self.current = None;
        (self.need.is_disputed, self.need.is_unconfirmed) = (false, false);
    }

    /// Returns the digest to report, and what a leader needs to schedule the next comparison.
    pub(super) fn take_progress<M: RawStateMachine>(
        &mut self,
        state: &ReplicatedState<M>,
    ) -> (Option<DigestReport>, ComparisonNeed) {
        let need = &mut self.need;
        need.is_possible = need.is_possible || self.own.is_some() && state.digest().is_some();
        need.is_due = self.attempts_left > 0;
        (self.unsent.take(), *need)
    }

    fn record(&mut self, index: u64, verdict: &Verdict) {
        self.need.is_disputed = verdict.is_disputed;
        self.need.is_unconfirmed = !verdict.is_confirmed;
        if verdict.is_confirmed && verdict.divergence.is_none() {
            self.last_match = Some(index);
            if self.attempts_left < ATTEMPTS {
                // The state has not changed since the digest was taken.
                self.attempts_left = 0;
            }
        }
        let rank =
            |mismatch: Option<DigestMismatch>| mismatch.map(|new| (new.index, new.is_outvoted));
        if rank(verdict.mismatch) > rank(self.last_mismatch) {
            self.last_mismatch = verdict.mismatch;
        }
    }
}

/// Identifies the code of `M`. Its type and version matter if it is not part of the executable, or
/// if a test runs several releases. The highest bit keeps the size of a report constant.
fn build_id<M: RawStateMachine>(host: &dyn Host) -> Option<u64> {
    Some(hash(&(host.executable_id()?, type_name::<M>(), M::VERSION))? | 1 << 63)
}

impl<M: RawStateMachine> Applier<M> {
    /// Handles an entry of the kind `Digest`, which the state has just passed.
    pub(super) fn compare(&mut self, entry: &Entry) -> Result<(), StopReason> {
        let position = entry.position;
        let command = DigestCommand::from_bytes(entry.payload.clone())
            .map_err(|error| FatalCause::unknown_format("digest", position, error))?;
        let current = self.comparisons.current.as_mut();
        match command {
            DigestCommand::Take(processes) => {
                // After a failover, the previous leader's state has no claim to precedence.
                let closes = |last: &&mut Comparison| {
                    processes.is_empty() && last.position.term == position.term
                };
                if let Some(previous) = current.filter(closes) {
                    previous.is_closed = true;
                    self.evaluate()?;
                }
                self.comparisons.forget();
                self.begin_comparison(position, &processes)
            }
            DigestCommand::Report(by, report) => {
                if let Some(current) = current.filter(|last| last.position.index == report.index) {
                    current.reports.insert(by, report);
                    self.evaluate()?;
                }
                Ok(())
            }
        }
    }

    fn begin_comparison(&mut self, position: LogId, processes: &[u64]) -> Result<(), StopReason> {
        let comparisons = &mut self.comparisons;
        let Some((_, process)) = comparisons.own.filter(|_| !processes.is_empty()) else {
            return Ok(());
        };
        let responses = self.state.restart_response_hash();
        if comparisons.is_paused() || comparisons.need.is_hashing || !processes.contains(&process) {
            return Ok(());
        }
        comparisons.current = Some(Comparison::new(position, comparisons.last_match.unwrap_or(0)));
        comparisons.attempts_left = comparisons.attempts_left.saturating_sub(1);
        comparisons.need.count += 1;
        self.hash_state(DigestReport {
            index: position.index,
            is_leader: processes.last() == Some(&process),
            build: build_id::<M>(&*self.workers.host),
            responses,
            ..DigestReport::default()
        })
    }

    /// Completes `report` with the state machine's digest, or else with a hash of its state.
    fn hash_state(&mut self, mut report: DigestReport) -> Result<(), StopReason> {
        let started_at = self.workers.host.monotonic();
        let mut digest = self.state.digest();
        if let (None, Some(hashing)) = (digest, M::HASHING) {
            report.is_automatic = true;
            let machine = &self.state.machine;
            if let Ok(Some(copy)) = contain_panic("snapshot", || (hashing.copy)(machine)) {
                self.hash_in_background(report, started_at, move || (hashing.state)(&copy));
                return Ok(());
            }
            self.state.is_encoding.store(true, Relaxed);
            digest = contain_panic("encode", || (hashing.state)(machine)).ok().flatten();
            self.state.is_encoding.store(false, Relaxed);
            // This pause must not be more frequent than that of a snapshot.
            if let Checkpoints::Snapshots(policy) = &self.checkpoints {
                self.comparisons.need.not_before = started_at + policy.min_interval();
            }
        }
        let duration = self.workers.host.monotonic() - started_at;
        self.finish_hashing(report, digest, duration)
    }

    fn hash_in_background(
        &mut self,
        report: DigestReport,
        started_at: Instant,
        hash: impl FnOnce() -> Option<u64> + Send + 'static,
    ) {
        let (host, queue) = (self.workers.host.clone(), self.queue.sender());
        let work = async move {
            let digest = contain_panic("encode", hash).ok().flatten();
            let duration = host.monotonic() - started_at;
            let finish = move |applier: &mut Self| {
                applier.comparisons.need.is_hashing = false;
                applier.finish_hashing(report, digest, duration)?;
                applier.report_progress(0, Duration::ZERO);
                applier.publish_digests();
                Ok(())
            };
            queue.send(ApplyWork::Call(None, Box::new(finish)));
        };
        // Without a thread, this replica's report is missing like that of a stopped one.
        self.comparisons.need.is_hashing = self.workers.spawn(TaskKind::Maintenance, work).is_ok();
    }

    fn finish_hashing(
        &mut self,
        report: DigestReport,
        digest: Option<u64>,
        duration: Duration,
    ) -> Result<(), StopReason> {
        let Comparisons { own, need, current, unsent, divergence, .. } = &mut self.comparisons;
        need.rest = DURATION_FACTOR * duration;
        need.not_before = need.not_before.max(self.workers.host.after(need.rest));
        let current = current.as_mut().filter(|current| current.position.index == report.index);
        let (Some((id, _)), Some(current), Some(digest)) = (own, current, digest) else {
            return Ok(());
        };
        let report = *current.ours.insert(DigestReport { digest, ..report });
        if divergence.is_none() {
            current.reports.insert(*id, report);
            *unsent = Some(report);
        }
        self.evaluate()
    }

    /// Acts on the reports that the current comparison has received so far.
    fn evaluate(&mut self) -> Result<(), StopReason> {
        let Some(current @ Comparison { ours: Some(ours), .. }) = &self.comparisons.current else {
            return Ok(());
        };
        let ours = *ours;
        let verdict = current.verdict(self.state.membership());
        if self.comparisons.divergence.is_some() {
            let has_peer = current.reports.values().any(|theirs| theirs.digest == ours.digest);
            if has_peer && verdict.mismatch.is_none() {
                self.set_divergence(None);
            }
            return Ok(());
        }
        self.comparisons.record(ours.index, &verdict);
        let is_outvoted = verdict.mismatch.is_some_and(|mismatch| mismatch.is_outvoted);
        if self.comparisons.stop_on_divergence && (is_outvoted || verdict.divergence.is_some()) {
            return Err(FatalCause::Diverged { index: ours.index }.into());
        }
        if verdict.divergence.is_some() {
            self.set_divergence(verdict.divergence);
        }
        Ok(())
    }

    /// Pauses the replica or, with `None`, lets it serve again.
    fn set_divergence(&mut self, divergence: Option<Divergence>) {
        let file = &self.comparisons.file;
        if let Err(error) = divergence.map_or_else(|| file.remove(), |found| file.write(found)) {
            self.workers.warn(format!("cannot record whether the state has diverged: {error}"));
        }
        self.comparisons.divergence = divergence;
        if divergence.is_some() {
            // The others need this replica's report, which it cannot propose as a paused leader.
            self.report_progress(0, Duration::ZERO);
            self.comparisons.forget();
        } else {
            tracing::info!(id = %self.workers.status.get().id, "the state agrees again");
        }
        self.workers.report(Report::Diverged(divergence));
        self.publish_divergence();
    }

    /// Shows why the replica is paused, and fails the requests that would wait for it.
    pub(super) fn publish_divergence(&mut self) {
        self.publish_digests();
        let error = self.comparisons.divergence.map(ApplyError::diverged);
        self.workers.status.set_apply_error(error.clone());
        if let (Some(error), Some(cause)) = (error, self.divergence_error()) {
            self.workers.warn(error.to_string());
            self.watches.list.drain(..).for_each(|watch| watch.reject(cause.clone()));
            let reads = self.early_reads.drain(..).filter_map(|read| read.ticket);
            reads.for_each(|ticket| ticket.reject(cause.clone()));
        }
    }

    pub(super) fn publish_digests(&self) {
        let Comparisons { last_match, last_mismatch, .. } = self.comparisons;
        self.workers.status.set_digests(last_match, last_mismatch);
    }
}
