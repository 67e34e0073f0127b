//! Follows the durable index of a durable state machine, and syncs it if that index lags too far.

use std::mem;
use std::time::Duration;

use super::replay::{REPLAY_TIME_MAX, ReplayCost};
use crate::config::{Config, Retention};
use crate::error::StopReason;
use crate::state_machine::raw::RawStateMachine;
use crate::state_machine::replicated::ReplicatedState;
use crate::storage::Storage;
use crate::storage::snapshot_files::SnapshotFiles;
use crate::workers::calls::Call;
use crate::workers::{Report, Workers};

/// The applied entries after which the durable index is read, unless the log retains less.
const POLL_ENTRIES: u64 = 1_000;
const POLL_BYTES: u64 = 4 << 20;
const POLL_TIME: Duration = Duration::from_secs(1);
/// The lag of the durable index from which the status reports that a state machine does not sync.
const UNSYNCED_ENTRIES_MAX: u64 = 100_000;
const UNSYNCED_BYTES_MAX: u64 = 256 << 20;
const NOT_SYNCED: &str = "the state machine does not become durable, so the log keeps growing; \
    implement `DurableStateMachine::sync`";

pub(super) struct SyncPolicy {
    retention: Retention,
    /// The entries that were applied since the durable index was last read.
    new: ReplayCost,
    /// The last known durable index, and the entries that were applied since it advanced.
    durable: u64,
    unsynced: ReplayCost,
    has_warned: bool,
    /// The index of a received snapshot, which is removed once that index is durable.
    received: Option<u64>,
    files: SnapshotFiles,
    workers: Workers,
}

impl SyncPolicy {
    pub(super) fn new(storage: &Storage, config: &Config, workers: Workers) -> Self {
        Self {
            retention: config.retention(),
            new: ReplayCost::default(),
            durable: 0,
            unsynced: ReplayCost::default(),
            has_warned: false,
            received: storage.snapshot.as_ref().map(|base| base.position.index),
            files: storage.files.clone(),
            workers,
        }
    }

    pub(super) fn record_install(&mut self, index: u64) {
        self.new = ReplayCost::default();
        self.durable = index;
        self.received = Some(index);
    }

    pub(super) fn record_applied<M: RawStateMachine>(
        &mut self,
        state: &mut ReplicatedState<M>,
        slice: ReplayCost,
        free_bytes: Option<u64>,
    ) -> Result<(), StopReason> {
        let Retention { tail_entries, tail_bytes, .. } = self.retention;
        self.remove_staged(state);
        self.new += slice;
        if self.new.entries < POLL_ENTRIES.min(tail_entries)
            && (self.new.bytes as u64) < POLL_BYTES.min(tail_bytes)
            && self.new.time < POLL_TIME
        {
            return Ok(());
        }
        self.unsynced += mem::take(&mut self.new);
        if self.read_lag(state) >= tail_entries.min(UNSYNCED_ENTRIES_MAX)
            || self.unsynced.bytes as u64 >= tail_bytes.min(UNSYNCED_BYTES_MAX)
            || self.unsynced.bytes as u64 > free_bytes.unwrap_or(u64::MAX) / 2
            || self.unsynced.time >= REPLAY_TIME_MAX
        {
            self.sync(state)?;
        }
        self.remove_received(self.durable);
        self.workers.report(Report::StateDurable(self.durable));
        Ok(())
    }

    /// Reads the durable index, and returns the number of applied entries after it.
    fn read_lag<M: RawStateMachine>(&mut self, state: &ReplicatedState<M>) -> u64 {
        let previous = self.durable;
        let timer = self.workers.calls.time(Call::Method("last_persisted"), state.position().index);
        self.durable = state.durable_index();
        drop(timer);
        if self.durable > previous {
            self.unsynced = ReplayCost::default();
            if mem::take(&mut self.has_warned) {
                self.workers.status.set_snapshot_error(None);
            }
        }
        state.position().index.saturating_sub(self.durable)
    }

    fn sync<M: RawStateMachine>(
        &mut self,
        state: &mut ReplicatedState<M>,
    ) -> Result<(), StopReason> {
        let timer = self.workers.calls.time(Call::Method("sync"), state.position().index);
        state.sync()?;
        drop(timer);
        if self.read_lag(state) >= UNSYNCED_ENTRIES_MAX
            || self.unsynced.bytes as u64 >= UNSYNCED_BYTES_MAX
        {
            if !mem::replace(&mut self.has_warned, true) {
                self.workers.warn(NOT_SYNCED.into());
            }
            self.workers.status.set_snapshot_error(Some(NOT_SYNCED.into()));
        }
        Ok(())
    }

    /// Removes a received snapshot that only refers to staged data. Once the staged data has become
    /// the live state, the snapshot is no longer a usable copy of the state.
    pub(super) fn remove_staged<M: RawStateMachine>(&mut self, state: &ReplicatedState<M>) {
        if self.received.is_none() {
            return;
        }
        let call = Call::Either("stager", "last_persisted");
        let _timer = self.workers.calls.time(call, state.position().index);
        if state.stager().is_some() {
            self.remove_received(state.durable_index());
        }
    }

    /// Removes the received snapshot if the state machine has persisted it.
    ///
    /// Call this only at startup or after applying entries, because only then is the durable log
    /// known to cover the snapshot. At other times, the state may be ahead of the log, and a
    /// replica can only restart from such a state if the snapshot still exists.
    fn remove_received(&mut self, durable: u64) {
        if self.received.take_if(|index| *index <= durable).is_some()
            && let Err(error) = self.files.remove_up_to(durable)
        {
            self.workers.warn(format!("cannot remove an obsolete received snapshot: {error}"));
        }
    }
}
