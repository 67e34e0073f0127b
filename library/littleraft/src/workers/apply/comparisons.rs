//! The applier's part in the comparisons of the replicas: it collects the reports, and pauses or
//! resumes the replica according to them.
//!
//! A paused replica serves nothing, but keeps applying and reporting, because a later comparison
//! may show that its state is the correct one.

use littleraft_core::{Codec, Entry, LogId, ReplicaId};

use super::Applier;
use crate::config::Config;
use crate::error::{FatalCause, StartError, StopReason, StorageError};
use crate::state_machine::raw::RawStateMachine;
use crate::state_machine::replicated::ReplicatedState;
use crate::state_machine::replicated::comparison::{Comparison, Verdict};
use crate::state_machine::replicated::digests::{DigestCommand, DigestReport, Divergence};
use crate::status::ApplyError;
use crate::storage::markers::Markers;
use crate::workers::{ComparisonNeed, Report};

/// The maximum number of comparisons while the state is unchanged. A comparison is repeated in case
/// reports were lost or members were unavailable, but each one writes to the log. The limit ensures
/// that an idle cluster eventually stops writing.
const ATTEMPTS: u32 = 3;

/// What a replica knows from its comparisons.
pub(crate) struct Comparisons {
    /// This replica and its process, if comparisons are enabled.
    own: Option<(ReplicaId, u64)>,
    stop_on_divergence: bool,
    /// The number of comparisons left for the current state.
    attempts_left: u32,
    pub(super) need: ComparisonNeed,
    current: Option<Comparison>,
    /// Whether this process has seen its hash change in an encoding and decoding.
    is_unstable: bool,
    /// Set while the replica is paused.
    pub(crate) divergence: Option<Divergence>,
    markers: Markers,
    directory_id: u64,
}

impl Comparisons {
    /// Continues the pause of an earlier run, unless comparisons are disabled. This may block.
    pub(crate) fn open(
        markers: Markers,
        directory_id: u64,
        config: &Config,
    ) -> Result<Self, StartError> {
        let mut divergence = markers.read_pause(directory_id)?;
        if divergence.take_if(|_| config.digest_interval.is_none()).is_some() {
            markers.write_pause(directory_id, None).map_err(StorageError::from)?;
        }
        Ok(Self {
            own: None,
            stop_on_divergence: config.stop_on_divergence,
            attempts_left: 0,
            need: ComparisonNeed::default(),
            current: None,
            is_unstable: false,
            divergence,
            markers,
            directory_id,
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
        self.need.is_possible = M::HASHING.is_some();
        // The first comparison covers the responses since the start of the log.
        if state.position().index == 0 {
            state.restart_response_hash();
        }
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

    /// Returns what a leader needs to schedule the next comparison.
    pub(super) fn need<M: RawStateMachine>(
        &mut self,
        state: &ReplicatedState<M>,
    ) -> ComparisonNeed {
        let need = &mut self.need;
        need.is_possible = need.is_possible || self.own.is_some() && state.digest().is_some();
        need.is_due =
            self.attempts_left == ATTEMPTS || self.attempts_left > 0 && need.is_unconfirmed;
        *need
    }

    /// Returns this replica's report once per comparison, as soon as a replica could be paused.
    fn take_unchecked(&mut self) -> Option<DigestReport> {
        let current = self.current.as_mut().filter(|current| !current.is_checked)?;
        let ours = *current.reports.get(&self.own?.0)?;
        current.is_checked = ours.is_automatic && current.has_diverged_from(&ours);
        current.is_checked.then_some(ours)
    }
}

impl<M: RawStateMachine> Applier<M> {
    /// Handles an entry of the kind `Digest`, which the state has just passed.
    pub(super) fn compare(&mut self, entry: &Entry) -> Result<(), StopReason> {
        let position = entry.position;
        let command = DigestCommand::from_bytes(entry.payload.clone())
            .map_err(|error| FatalCause::unknown_format("digest", position, error))?;
        let Some((id, process)) = self.comparisons.own else { return Ok(()) };
        match (command, &mut self.comparisons.current) {
            (DigestCommand::Take(processes), _) if !processes.is_empty() => {
                self.begin_comparison(position, process, &processes)
            }
            // After a failover, the previous leader's state has no claim to precedence.
            (DigestCommand::Take(_), Some(current)) if current.position.term == position.term => {
                current.is_closed = true
            }
            (DigestCommand::Take(_), _) => self.comparisons.forget(),
            (DigestCommand::Report(by, report), Some(current))
                if by != id && report.index == current.position.index =>
            {
                current.reports.insert(by, report);
            }
            (DigestCommand::Report(..), _) => {}
        }
        self.evaluate()
    }

    fn begin_comparison(&mut self, position: LogId, process: u64, processes: &[u64]) {
        let responses = self.state.restart_response_hash();
        let comparisons = &mut self.comparisons;
        comparisons.forget();
        if !processes.contains(&process) {
            return;
        }
        comparisons.current = Some(Comparison { position, ..Comparison::default() });
        comparisons.attempts_left = comparisons.attempts_left.saturating_sub(1);
        comparisons.need.count += 1;
        let report = DigestReport {
            index: position.index,
            is_leader: processes.last() == Some(&process),
            responses,
            is_paused: comparisons.divergence.is_some(),
            is_unstable: comparisons.is_unstable,
            ..DigestReport::default()
        };
        self.hash_state(report);
    }

    /// Sends this replica's report, and counts it without waiting for it to pass through the log.
    pub(super) fn send_report(&mut self, report: DigestReport) {
        let Comparisons { own, current, is_unstable, .. } = &mut self.comparisons;
        *is_unstable |= report.is_unstable;
        let current = current.as_mut().filter(|current| current.position.index == report.index);
        if let (Some((id, _)), Some(current)) = (*own, current) {
            current.reports.insert(id, report);
            self.workers.report(Report::Digest(report));
        }
    }

    /// Acts on the reports that the current comparison has received so far.
    pub(super) fn evaluate(&mut self) -> Result<(), StopReason> {
        if let Some(ours) = self.comparisons.take_unchecked() {
            self.check_stability(ours);
        }
        let Some((ours, verdict)) = self.judge() else { return Ok(()) };
        let Verdict { is_decided, lost_to, mismatch, .. } = verdict;
        // After a first loss, another replica may still find that the library's hash is unstable.
        let is_proven = lost_to.is_some() && (ours.is_paused || !ours.is_automatic);
        let is_outvoted = !ours.is_automatic && mismatch.is_some_and(|found| found.is_outvoted);
        if self.comparisons.stop_on_divergence && (is_outvoted || is_decided && is_proven) {
            return Err(FatalCause::Diverged { index: ours.index }.into());
        }
        let divergence = match self.comparisons.divergence {
            Some(last) if verdict.may_resume || verdict.is_unstable && !last.is_proven => None,
            Some(_) if verdict.is_disputed => return Ok(()),
            Some(last) => {
                Some(Divergence { is_decided, is_proven: is_proven || last.is_proven, ..last })
            }
            None => lost_to.map(|peer| {
                let agreed_at = self.workers.status.get().last_matching_digest.unwrap_or(0);
                Divergence { ours, agreed_at, peer, is_proven, is_decided }
            }),
        };
        if divergence != self.comparisons.divergence {
            self.set_divergence(divergence);
        }
        Ok(())
    }

    /// Returns this replica's report and its verdict, and publishes what they show.
    fn judge(&mut self) -> Option<(DigestReport, Verdict)> {
        let Comparisons { own, current, need, .. } = &mut self.comparisons;
        let current = current.as_ref().filter(|_| !need.is_hashing)?;
        let (ours, members) = (*current.reports.get(&own.as_ref()?.0)?, self.state.membership());
        let verdict = current.verdict(&ours, members);
        need.is_disputed = verdict.is_disputed;
        need.is_unconfirmed = !verdict.is_confirmed || current.has_diverged_from(&ours);
        let agrees = |id| current.reports.get(&id).is_some_and(|peer| peer.digest == ours.digest);
        let is_settled = |id| agrees(id) || members.member(id).is_none();
        let matched_at = verdict.is_confirmed.then_some(ours.index);
        self.workers.status.record_comparison(matched_at, verdict.mismatch, is_settled);
        Some((ours, verdict))
    }

    /// Pauses the replica or, with `None`, lets it serve again.
    fn set_divergence(&mut self, divergence: Option<Divergence>) {
        let Comparisons { markers, directory_id, .. } = &self.comparisons;
        if let Err(error) = markers.write_pause(*directory_id, divergence) {
            self.workers.warn(format!("cannot record whether the replica is paused: {error}"));
        }
        if divergence.is_none() {
            tracing::info!(id = %self.workers.status.get().id, "the replica serves again");
        }
        self.comparisons.divergence = divergence;
        self.workers.report(Report::Diverged(divergence));
        self.publish_divergence();
    }

    /// Shows why the replica is paused, and fails the requests that would wait for it.
    pub(super) fn publish_divergence(&mut self) {
        let error = self.comparisons.divergence.map(ApplyError::diverged);
        self.workers.status.set_apply_error(error.clone());
        if let (Some(error), Some(cause)) = (error, self.divergence_error()) {
            self.workers.warn(error.to_string());
            self.watches.list.drain(..).for_each(|watch| watch.reject(cause.clone()));
            let reads = self.early_reads.drain(..).filter_map(|read| read.ticket);
            reads.for_each(|ticket| ticket.reject(cause.clone()));
        }
    }
}
