//! Makes the applied state durable, by syncing it or by saving a snapshot.

use std::mem::discriminant;

use futures_util::FutureExt;
use littleraft_core::LogId;

use super::replay::ReplayCost;
use super::snapshot_policy::SnapshotPolicy;
use super::sync_policy::SyncPolicy;
use super::{Applier, ApplyWork};
use crate::config::Config;
use crate::error::{ReadError, StopReason};
use crate::runtime::host::{TaskKind, or};
use crate::runtime::pending::Responder;
use crate::runtime::turns::{Chore, Turn};
use crate::state_machine::raw::RawStateMachine;
use crate::state_machine::replicated::ReplicatedState;
use crate::storage::Storage;
use crate::workers::Workers;

/// How the state becomes durable, so that the log can be compacted.
pub(super) enum Checkpoints {
    Snapshots(Box<SnapshotPolicy>),
    Syncs(Box<SyncPolicy>),
}

impl Checkpoints {
    pub(super) fn new<M: RawStateMachine>(
        state: &ReplicatedState<M>,
        storage: &Storage,
        config: &Config,
        workers: Workers,
    ) -> Self {
        if state.is_durable() {
            Self::Syncs(SyncPolicy::new(storage, config, workers).into())
        } else {
            Self::Snapshots(SnapshotPolicy::new(storage, config, workers).into())
        }
    }

    pub(super) fn remove_staged<M: RawStateMachine>(&mut self, state: &ReplicatedState<M>) {
        if let Self::Syncs(policy) = self {
            policy.remove_staged(state);
        }
    }

    pub(super) fn record_install(&mut self, position: LogId) {
        match self {
            Self::Syncs(policy) => policy.record_install(position.index),
            Self::Snapshots(policy) => policy.record_install(position),
        }
    }
}

impl<M: RawStateMachine> Applier<M> {
    /// Records an applied slice, and then syncs the state or saves a snapshot if that is due.
    pub(super) fn checkpoint_if_due(
        &mut self,
        slice: ReplayCost,
        free_bytes: Option<u64>,
    ) -> Result<(), StopReason> {
        match &mut self.checkpoints {
            Checkpoints::Syncs(policy) => {
                policy.record_applied(&mut self.state, slice, free_bytes)?
            }
            Checkpoints::Snapshots(policy) => {
                policy.record_applied(slice, self.state.last_change())
            }
        }
        self.save_snapshot_if_due(free_bytes, None);
        Ok(())
    }

    pub(super) async fn save_last_snapshot(&mut self) {
        if let Checkpoints::Snapshots(policy) = &mut self.checkpoints
            && let Err(error) = policy.save_before_stop(&mut self.state).await
        {
            self.workers.warn(format!(
                "cannot save a snapshot before stopping, so the next start applies the latest \
                 commands again: {error}"
            ));
        }
    }

    /// Returns the position of the newest saved snapshot of a state in memory.
    pub(crate) fn saved_snapshot(&self) -> Option<LogId> {
        match &self.checkpoints {
            Checkpoints::Snapshots(policy) => policy.newest,
            Checkpoints::Syncs(_) => None,
        }
    }

    pub(crate) fn request_snapshot(&mut self, responder: Responder<u64, ReadError>) {
        let index = self.applied();
        self.update_snapshot_policy(|policy| policy.requests.push((index, responder)));
    }

    pub(crate) fn poll_snapshot_policy(&mut self) {
        self.save_snapshot_if_due(self.log.free_bytes(), None);
    }

    pub(crate) fn set_disk_full(&mut self, is_full: bool) {
        self.update_snapshot_policy(|policy| policy.is_disk_full = is_full);
    }

    fn update_snapshot_policy(&mut self, update: impl FnOnce(&mut SnapshotPolicy)) {
        if let Checkpoints::Snapshots(policy) = &mut self.checkpoints {
            update(policy);
            self.poll_snapshot_policy();
        }
    }

    /// Saves a snapshot if one is due, as soon as it is this replica's turn. `turn` is the result
    /// of an earlier wait.
    fn save_snapshot_if_due(&mut self, free_bytes: Option<u64>, turn: Option<Turn>) {
        let paused_at = self.comparisons.divergence.map(|found| found.ours.index);
        if let Checkpoints::Snapshots(policy) = &mut self.checkpoints
            && !self.workers.cancellation.is_cancelled()
            && let Some(chore) = policy.poll(free_bytes, paused_at)
            && let Some(turn) = turn.or_else(|| self.take_turn(chore))
            && let Checkpoints::Snapshots(policy) = &mut self.checkpoints
        {
            let queue = self.queue.sender();
            policy.save(&self.state, turn, move |result| {
                queue.send(ApplyWork::call(None, |applier| {
                    applier.update_snapshot_policy(|policy| policy.finish_save(result));
                }));
            });
        }
    }

    /// Returns the turn if it has come. Otherwise, another worker waits for it, so that entries are
    /// applied in the meantime.
    fn take_turn(&mut self, chore: Chore) -> Option<Turn> {
        let kind = discriminant(&chore);
        if self.awaited_turns.contains(&kind) {
            return None;
        }
        let mut turn = self.workers.turns.take(chore);
        if let Some(turn) = (&mut turn).now_or_never() {
            return Some(turn);
        }
        let (queue, cancellation) = (self.queue.sender(), self.workers.cancellation.clone());
        let wait = async move {
            let turn = or(turn.map(Some), cancellation.cancelled().map(|()| None)).await;
            queue.send(ApplyWork::call(None, move |applier| {
                applier.awaited_turns.retain(|awaited| *awaited != kind);
                applier.save_snapshot_if_due(applier.log.free_bytes(), turn);
            }));
        };
        self.awaited_turns.extend(self.workers.spawn(TaskKind::Maintenance, wait).map(|()| kind));
        None
    }
}
