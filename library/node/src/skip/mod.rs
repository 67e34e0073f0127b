//! Handles poison entries at startup. A poison entry is an entry that the state machine has
//! previously failed to apply. See [`Agreement`] for the rules.
//!
//! The applier waits until the cluster has decided whether to skip the poison entry. The Raft
//! algorithm keeps running in the meantime, so that the decision can be committed. The decision has
//! a higher log index than the poison entry, so the applier cannot reach it by applying entries,
//! and reads it directly from storage instead.
//!
//! This code never sleeps. It is polled by the apply thread, or by the simulator.

mod markers;

use std::collections::BTreeMap;
use std::time::Duration;

use little_raft_engine::error::{EntryId, StopReason, StorageError};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{Agreement, Applier, SkipCommand};

use self::markers::unusable;
pub use self::markers::{SkipMarker, SkipMarkers, TRACE_FILE};
use crate::status::Status;

/// The number of election timeouts that a replica waits for a skip decision before it retries the
/// entry.
const RETRY_AFTER_TIMEOUTS: u32 = 10;
/// The number of election timeouts between warnings while a replica waits for a majority to agree.
const WARN_AFTER_TIMEOUTS: u32 = 25;

/// The poison entries of a replica that has started.
pub struct PoisonEntries {
    markers: SkipMarkers,
    /// The entries that have not been handled yet.
    remaining: BTreeMap<EntryId, SkipMarker>,
    /// The wait for a decision about the first of them.
    wait: Option<Wait>,
}

/// The result of [`PoisonEntries::poll`].
pub enum SkipStep {
    /// The applier may run.
    Done,
    /// Poll again later.
    Wait,
    /// Propose this command, and poll again later.
    Propose(SkipCommand),
    /// Log this warning, and poll again later.
    Warn(String),
}

struct Wait {
    agreement: Agreement,
    started_at: Duration,
    propose_at: Duration,
    warned_at: Duration,
}

impl PoisonEntries {
    /// Reads the markers.
    ///
    /// # Errors
    /// Fails if the markers cannot be read.
    pub fn read(markers: SkipMarkers) -> Result<Self, StopReason> {
        Ok(Self {
            remaining: markers.all().map_err(unusable)?,
            markers,
            wait: None,
        })
    }

    /// Returns whether all entries have been handled.
    pub fn is_empty(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Determines which entries the applier must skip. The applier must not run until this returns
    /// [`SkipStep::Done`]. `now` is the time on a monotonic clock.
    ///
    /// # Errors
    /// Fails if the markers or the log cannot be accessed, or if the previous process has aborted
    /// at a traced entry.
    pub fn poll<M: RawStateMachine>(
        &mut self,
        applier: &mut Applier<M>,
        status: &Status,
        now: Duration,
    ) -> Result<SkipStep, StopReason> {
        while let Some((&entry, &marker)) = self.remaining.first_key_value() {
            if entry.position.index <= applier.applied().index {
                self.markers.remove(entry, marker).map_err(unusable)?;
            } else if marker == SkipMarker::Applying {
                let text = "the previous process aborted there (if it was killed, just restart)";
                return Err(self.markers.record_panic(entry, text));
            } else if marker == SkipMarker::Skipped {
                applier.skip(entry);
            } else {
                match self.await_decision(entry, applier, status, now)? {
                    SkipStep::Done => self.wait = None,
                    step => return Ok(step),
                }
            }
            self.remaining.remove(&entry);
        }
        Ok(SkipStep::Done)
    }

    fn await_decision<M: RawStateMachine>(
        &mut self,
        entry: EntryId,
        applier: &mut Applier<M>,
        status: &Status,
        now: Duration,
    ) -> Result<SkipStep, StopReason> {
        let markers = &self.markers;
        let wait = self.wait.get_or_insert_with(|| Wait::new(entry, now));
        // Beyond the durable index, the storage may still hold entries that have been replaced.
        match wait.read_log(applier, status.committed.min(status.durable)) {
            // A snapshot has replaced the entry.
            Err(StorageError::Compacted(_)) => {
                markers
                    .remove(entry, SkipMarker::Failed)
                    .map_err(unusable)?;
                applier.await_install();
                return Ok(SkipStep::Done);
            }
            read => read?,
        }
        if wait.agreement.is_decided {
            markers.mark_skipped(entry).map_err(unusable)?;
            applier.skip(entry);
            return Ok(SkipStep::Done);
        }
        let marker = markers.of(entry).map_err(unusable)?;
        if marker == Some(SkipMarker::Agreed) {
            let step = wait.request_skip(entry, status, now);
            if let SkipStep::Propose(_) = step {
                // The operator's tool may not have synced the marker yet. If the marker were lost,
                // this replica could apply the entry after agreeing to skip it.
                markers.sync().map_err(unusable)?;
            }
            return Ok(step);
        }
        // Retry the entry eventually, because the binary may have been fixed. If an operator has
        // just agreed to skip it, the `Failed` marker has been renamed and cannot be removed.
        let is_over = now >= wait.started_at + RETRY_AFTER_TIMEOUTS * status.election_timeout;
        if is_over
            && (marker.is_none()
                || markers
                    .remove(entry, SkipMarker::Failed)
                    .map_err(unusable)?)
        {
            return Ok(SkipStep::Done);
        }
        Ok(SkipStep::Wait)
    }
}

impl Wait {
    fn new(entry: EntryId, now: Duration) -> Self {
        Self {
            agreement: Agreement::new(entry),
            started_at: now,
            propose_at: now,
            warned_at: now,
        }
    }

    /// Reads the log up to index `last`, and stops early at a decision to skip the poison entry.
    fn read_log<M: RawStateMachine>(
        &mut self,
        applier: &Applier<M>,
        last: u64,
    ) -> Result<(), StorageError> {
        let agreement = &mut self.agreement;
        while agreement.next <= last && !agreement.is_decided {
            let entries = applier.read_log(agreement.next, last)?;
            // A snapshot has advanced `last`, and the storage has not been reset to it yet.
            if entries.is_empty() {
                break;
            }
            entries.iter().for_each(|entry| agreement.read(entry));
        }
        Ok(())
    }

    /// Returns the next step of a replica that has agreed to skip the entry.
    fn request_skip(&mut self, entry: EntryId, status: &Status, now: Duration) -> SkipStep {
        // The proposal may be lost, so repeat it until it appears in the log.
        let may_propose = status.leader.is_some() && now >= self.propose_at;
        let missing = self.agreement.missing(status.id, &status.members);
        if let Some(command) = missing.filter(|_| may_propose) {
            self.propose_at = now + status.election_timeout;
            return SkipStep::Propose(command);
        }
        if now < self.warned_at + WARN_AFTER_TIMEOUTS * status.election_timeout {
            return SkipStep::Wait;
        }
        self.warned_at = now;
        SkipStep::Warn(format!(
            "applying is paused until a majority agrees to skip entry {entry}; if the other \
             replicas have applied that entry, replace this replica"
        ))
    }
}
