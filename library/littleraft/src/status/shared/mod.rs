//! The status that a replica's threads share with its handles.

mod conditions;
mod phase;
mod step;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{Instant, LogId, Membership, Now, ReplicaId, Timing};
use parking_lot::{Mutex, MutexGuard};

use self::conditions::Condition;
use self::phase::Phase;
use super::connections::Connections;
use super::event::Repair;
use super::event::observer::Observer;
use super::freshness::Freshness;
use super::types::{ApplyError, Status};
use crate::error::StopReason;
use crate::runtime::host::Host;
use crate::runtime::time::{to_cluster_time, to_system_time};
use crate::state_machine::replicated::digests::DigestMismatch;

/// The shared status of a replica. The replica's threads write it, and the replica's handles read
/// it.
pub(crate) struct SharedStatus {
    inner: Mutex<Inner>,
    /// Receives the events.
    pub observer: Observer,
    /// Whether corruption is followed by a repair.
    is_self_healing: bool,
}

struct Inner {
    phase: Phase,
    status: Status,
    host: Arc<dyn Host>,
    /// When the member started. The core reports this time until its first contact.
    started_at: Option<Instant>,
    /// The time of the last contact with the cluster.
    contact: Option<Instant>,
    freshness: Freshness,
    /// The last entry of the log, and the last one that the log worker has synced.
    last: LogId,
    synced: Option<LogId>,
    /// The time of the last update, from which the cluster time is extrapolated.
    time: Now,
    /// The number of status updates for which the waiters' conditions have been evaluated.
    updates: u64,
    conditions: Vec<Condition>,
    /// The round-trip time to each follower, if this replica is the leader.
    round_trips: BTreeMap<ReplicaId, Duration>,
    connections: Connections,
}

impl SharedStatus {
    /// Returns the status of a replica that has not started.
    pub(crate) fn new(
        id: ReplicaId,
        timing: Timing,
        observer: Observer,
        host: Arc<dyn Host>,
        is_self_healing: bool,
    ) -> Self {
        Self { inner: Mutex::new(Inner::new(id, timing, host)), observer, is_self_healing }
    }

    /// Returns the current status.
    pub(crate) fn get(&self) -> Status {
        self.lock().get()
    }

    pub(crate) fn set_repair(&self, repair: Option<Repair>) {
        self.set(|status| &mut status.repair, repair);
    }

    /// Publishes why applying is paused, if it is.
    pub(crate) fn set_apply_error(&self, error: Option<ApplyError>) {
        self.set(|status| &mut status.apply_error, error);
    }

    /// Publishes why the last snapshot has failed, if it has.
    pub(crate) fn set_snapshot_error(&self, error: Option<Arc<str>>) {
        self.set(|status| &mut status.snapshot_error, error);
    }

    pub(crate) fn set_disk_full(&self, is_full: bool) {
        self.set(|status| &mut status.is_disk_full, is_full);
    }

    /// Publishes the last applied entry, and returns whether a caller waits for a status.
    pub(crate) fn set_applied(&self, position: LogId) -> bool {
        self.record_progress(|inner| {
            (inner.status.applied, inner.status.applied_term) = (position.index, position.term);
        })
    }

    /// Publishes the last entry of a synced write, and returns whether a caller waits for a status.
    pub(crate) fn set_synced(&self, position: Option<LogId>) -> bool {
        self.record_progress(|inner| inner.synced = position.or(inner.synced))
    }

    /// Updates the status, and returns whether the Raft loop has conditions to evaluate. A thread
    /// that is evaluating some at this moment repeats that.
    fn record_progress(&self, record: impl FnOnce(&mut Inner)) -> bool {
        let mut inner = self.lock();
        record(&mut inner);
        inner.updates += 1;
        !inner.conditions.is_empty()
    }

    /// Publishes the size of the log.
    pub(crate) fn set_log_bytes(&self, bytes: u64) {
        self.lock().status.log_bytes = bytes;
    }

    /// Publishes the result of a comparison, and logs a new mismatch. One between builds may be
    /// harmless, so it hides no other, and ends once the difference from its peer `is_settled`.
    pub(crate) fn record_comparison(
        &self,
        matched_at: Option<u64>,
        found: Option<DigestMismatch>,
        is_settled: impl Fn(ReplicaId) -> bool,
    ) {
        let mut inner = self.lock();
        inner.status.last_matching_digest = inner.status.last_matching_digest.max(matched_at);
        let shown = inner.status.digest_mismatch;
        let kept = shown.filter(|shown| !(shown.is_between_builds() && is_settled(shown.peer)));
        let new = kept.into_iter().chain(found).max_by_key(|each| !each.is_between_builds());
        if new != shown && inner.is_running() {
            drop(inner);
            if let Some(new) = new {
                self.observer.warn(new.to_string());
            }
            self.set(|status| &mut status.digest_mismatch, new);
        }
    }

    fn set<T: PartialEq>(&self, field: fn(&mut Status) -> &mut T, value: T) {
        self.change(|inner| inner.is_running() && replace(field(&mut inner.status), value));
    }

    /// Runs `change`, and publishes a new revision if it returns `true`.
    fn change(&self, change: impl FnOnce(&mut Inner) -> bool) -> bool {
        let mut inner = self.lock();
        let has_changed = change(&mut inner);
        if has_changed {
            inner.status.revision += 1;
            drop(inner);
            self.evaluate_conditions();
        }
        has_changed
    }

    /// Returns the time since the applied state was last known to be up to date.
    pub(crate) fn age(&self) -> Option<Duration> {
        let inner = self.lock();
        let applied = LogId::new(inner.status.applied, inner.status.applied_term);
        inner.since(inner.freshness.complete_at(applied))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    fn new(id: ReplicaId, timing: Timing, host: Arc<dyn Host>) -> Self {
        let now = host.now();
        Self {
            phase: Phase::Opening,
            status: Status::new(id, timing),
            host,
            started_at: None,
            contact: None,
            freshness: Freshness::default(),
            last: LogId::default(),
            synced: None,
            time: Now { monotonic: now.monotonic, cluster: to_cluster_time(now.wall) },
            updates: 0,
            conditions: Vec::new(),
            round_trips: BTreeMap::new(),
            connections: Connections::default(),
        }
    }

    fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    fn since(&self, contact: Option<Instant>) -> Option<Duration> {
        // The state that a repair produces is unrelated to any earlier contact.
        let is_repairing = matches!(self.phase, Phase::Repairing(..));
        if is_repairing || contact <= self.started_at {
            return None;
        }
        Some(self.host.monotonic() - contact?)
    }

    /// Builds the public status. Any index that is lower than the applied index is raised to match
    /// it, because the applier may publish its progress before the Raft thread does.
    fn get(&self) -> Status {
        let applied = self.status.applied;
        let durable =
            if self.synced == Some(self.last) { self.last.index } else { self.status.durable };
        let mut status = Status {
            last_index: self.status.last_index.max(applied),
            durable: durable.max(applied),
            committed: self.status.committed.max(applied),
            time: to_system_time(self.time.cluster + (self.host.monotonic() - self.time.monotonic)),
            since_last_contact: self.since(self.contact),
            disconnected: self.connections.errors(&self.status.stored_membership.members),
            ..self.status.clone()
        };
        match &self.phase {
            Phase::Repairing(_, repair) => status.repair = Some(repair.clone()),
            Phase::Stopped(reason) => {
                // The leader does not send a replica the membership that removes it.
                if *reason == StopReason::Removed {
                    let mut stored = Membership::clone(&status.stored_membership);
                    stored.members.retain(|member| member.id != status.id);
                    status.set_membership(stored);
                }
                status.stopped = Some(reason.clone());
            }
            Phase::Running if status.leader.is_none() => {
                if let Some(repair) = &mut status.repair
                    && repair.finished_at.is_none()
                {
                    repair.waiting = Some("no leader is known".into());
                }
            }
            Phase::Opening | Phase::Running => {}
        }
        status
    }
}

/// Stores `value`, and returns whether it differs from the previous one.
fn replace<T: PartialEq>(field: &mut T, value: T) -> bool {
    let has_changed = *field != value;
    *field = value;
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::host::threads::RealHost;

    /// Returns the status of a newly started replica with the given applied index.
    fn shared(applied: u64) -> SharedStatus {
        let id = ReplicaId(1);
        let shared = SharedStatus::new(
            id,
            Timing::default(),
            Observer::new(id, Vec::new()),
            Arc::new(RealHost),
            false,
        );
        shared.set_applied(LogId::new(applied, 1));
        shared
    }

    #[test]
    fn applied_entries_are_reported_as_committed() {
        let status = shared(5).get();
        assert_eq!([status.last_index, status.durable, status.committed], [5; 3]);
    }

    #[test]
    fn canceled_waiters_are_removed() {
        let shared = shared(0);
        let waiting = shared.when(|status| status.stopped.clone());
        for _ in 0..100 {
            drop(shared.when(|_| None::<()>));
        }
        shared.evaluate_conditions();
        assert_eq!(shared.lock().conditions.len(), 1);
        shared.record_stop(StopReason::Requested);
        assert!(waiting.wait().is_ok());
    }
}
