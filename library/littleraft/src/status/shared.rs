//! The status of a replica, and notifications about its changes.

use std::cmp::Reverse;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use littleraft_core::{Member, ReplicaId, State, Timing};
use littleraft_engine::context::from_unix_nanos;
use littleraft_engine::error::{JoinError, JoinRejection, Rejected, StopReason, Unavailable};
use littleraft_engine::event::{Event, Observer, Repair};
use littleraft_engine::pending::{Pending, Responder};
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{Applier, Corruption, DigestMismatch, Engine};

use super::connections::Connections;
use super::latency::LatencyTracker;
use super::types::{ApplyError, Follower, Status};
use crate::clock;

/// The shared status of a replica. The replica's threads write it, and the replica's handles read
/// it.
pub struct SharedStatus {
    inner: Mutex<Inner>,
    /// Receives the events.
    pub observer: Observer,
    /// Whether corruption is followed by a repair.
    is_self_healing: bool,
}

littleraft_core::impl_debug!(SharedStatus);

/// The states of a replica's lifecycle.
enum Phase {
    /// The first engine has not started yet.
    Opening,
    Running,
    /// The engine has ended for this reason, and a repair is expected to replace it.
    Repairing(StopReason, Repair),
    Stopped(StopReason),
}

/// The indices that the applier publishes directly, before it completes the corresponding requests.
#[derive(Default)]
struct ApplierProgress {
    /// The last applied index.
    applied: Arc<AtomicU64>,
    /// The last index at which a majority had the same digest.
    last_matching_digest: Arc<AtomicU64>,
}

/// A callback that checks a status on behalf of a waiting caller, and returns `true` when the wait
/// is over.
type Condition = Box<dyn FnMut(&Status) -> bool + Send>;

struct Inner {
    phase: Phase,
    status: Status,
    applier: ApplierProgress,
    /// The monotonic time at which the engine started. The time of last contact has this value
    /// until the replica's first contact with the cluster.
    started_at: u64,
    /// The monotonic time of the last contact with the cluster.
    contact: u64,
    /// The offset of the cluster time from the monotonic clock, in nanoseconds.
    time_ahead: u64,
    /// The number of status updates for which the waiters' conditions have been evaluated.
    updates: u64,
    conditions: Vec<Condition>,
    latency: LatencyTracker,
    connections: Connections,
}

impl SharedStatus {
    /// Returns the status of a replica that has not started.
    pub fn new(id: ReplicaId, timing: Timing, observer: Observer, is_self_healing: bool) -> Self {
        Self {
            inner: Mutex::new(Inner::new(id, timing)),
            observer,
            is_self_healing,
        }
    }

    /// Publishes the status of a new engine. The waiters are kept, and the revision keeps rising.
    pub(crate) fn engine_started<M: RawStateMachine>(
        &self,
        engine: &Engine<M>,
        applier: &Applier<M>,
        repair: Option<Repair>,
    ) {
        let (raft, config) = (engine.raft(), engine.raft().config());
        self.change(|inner| {
            inner.phase = Phase::Running;
            inner.status = Status {
                cluster_id: config.cluster,
                revision: inner.status.revision,
                digest_mismatch: inner.status.digest_mismatch,
                repair,
                ..Status::new(config.id.replica, config.timing)
            };
            inner.status.set_membership(raft.membership());
            inner.applier = ApplierProgress {
                applied: applier.shared_applied(),
                last_matching_digest: applier.last_matching_digest(),
            };
            inner.started_at = raft.last_contact();
            inner.publish(engine);
            true
        });
    }

    /// Returns the current status.
    pub fn get(&self) -> Status {
        self.lock().get()
    }

    /// Publishes why the replica has not entered a cluster, and the members that it expects.
    pub(crate) fn set_joining(&self, cluster_id: u64, members: &[Member], error: &JoinError) {
        let has_changed = self.change(|inner| {
            let status = &mut inner.status;
            if status.joining.as_ref() == Some(error) && *status.members == *members {
                return false;
            }
            if let Some(JoinError::Rejected { .. }) = status.joining.replace(error.clone()) {
                status.rejected = None;
            }
            match error {
                JoinError::Rejected {
                    reason: JoinRejection::InProgress,
                    ..
                } => {}
                JoinError::Rejected { by, reason } => {
                    status.rejected = Some(Rejected::new(*by, reason.to_string().into()));
                }
                _ => {}
            }
            (status.cluster_id, status.members) = (cluster_id, members.into());
            if let Phase::Repairing(_, repair) = &mut inner.phase {
                repair.waiting = Some(error.to_string());
            }
            true
        });
        if !has_changed {
            // Discard cancelled waits, because a handle in one of them keeps the replica running.
            self.evaluate_conditions();
        }
    }

    /// Publishes that a peer has rejected a connection from a replica without an engine.
    pub(crate) fn set_rejected(&self, rejected: Rejected) {
        self.change(|inner| replace(&mut inner.status.rejected, Some(rejected)));
    }

    pub(crate) fn set_repair(&self, repair: Option<Repair>) {
        self.set(|status| &mut status.repair, repair);
    }

    /// Publishes why applying is paused, if it is.
    pub fn set_apply_error(&self, error: Option<ApplyError>) {
        self.set(|status| &mut status.apply_error, error);
    }

    /// Publishes why the last snapshot has failed, if it has.
    pub fn set_snapshot_error(&self, error: Option<Arc<str>>) {
        self.set(|status| &mut status.snapshot_error, error);
    }

    /// Logs and publishes a digest mismatch.
    pub(crate) fn report_digest_mismatch(&self, mismatch: DigestMismatch) {
        self.observer.warn(mismatch.to_string());
        self.set(|status| &mut status.digest_mismatch, Some(mismatch));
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

    /// Resolves with the first `Some` that `find` returns for a status, or with the stop reason.
    pub fn when<T: Send + 'static>(
        &self,
        mut find: impl FnMut(&Status) -> Option<T> + Send + 'static,
    ) -> Pending<T, StopReason> {
        let (answer, pending) = Responder::new();
        let mut answer = Some(answer);
        let condition = move |status: &Status| {
            let stopped = || status.stopped.clone().map(Err);
            let found = catch_unwind(AssertUnwindSafe(|| find(status)));
            let found = found.map_err(|_| StopReason::Panic("in a status condition".into()));
            let Some(outcome) = found.transpose().or_else(stopped) else {
                return !answer.as_ref().is_some_and(Responder::is_awaited);
            };
            if let Some(answer) = answer.take() {
                answer.send(outcome);
            }
            true
        };
        self.check(vec![Box::new(condition)]);
        pending
    }

    fn evaluate_conditions(&self) {
        let mut inner = self.lock();
        inner.updates += 1;
        let conditions = std::mem::take(&mut inner.conditions);
        drop(inner);
        self.check(conditions);
    }

    /// Evaluates the conditions, and stores those that are not yet satisfied.
    ///
    /// The conditions are user code, so they run without the lock. If the status is updated while
    /// they are running, the conditions are evaluated again, because there may be no later update
    /// to trigger another evaluation.
    fn check(&self, mut conditions: Vec<Condition>) {
        let mut seen = None;
        while !conditions.is_empty() {
            let mut inner = self.lock();

            if seen == Some(inner.updates) {
                return inner.conditions.append(&mut conditions);
            }
            seen = Some(inner.updates);
            let status = inner.get();
            drop(inner);
            conditions.retain_mut(|is_over| !is_over(&status));
        }
    }

    /// Publishes the engine's state after a step, and reports the events of that step.
    pub fn update<M: RawStateMachine>(&self, engine: &Engine<M>, events: &[Event]) {
        self.lock().publish(engine);
        self.evaluate_conditions();
        events.iter().for_each(|event| self.emit(event));
    }

    /// Reports an event, unless it repeats a recent one.
    pub fn emit(&self, event: &Event) {
        if self.record(event) {
            self.observer.emit(event);
        }
    }

    /// Records what an event shows about the network, and returns whether to report the event.
    fn record(&self, event: &Event) -> bool {
        match event {
            Event::RoundTrip(id, time) => {
                self.lock().latency.round_trips.insert(*id, *time);
                true
            }
            Event::Disconnected(id, error) => {
                let mut inner = self.lock();
                inner.status.members.iter().any(|member| member.id == *id)
                    && inner.connections.failed(Instant::now(), *id, error.clone())
            }
            Event::Reconnected(id) => self.lock().connections.connected(*id),
            _ => true,
        }
    }

    /// Records the latency of an fsync of the log.
    pub fn flushed(&self, time: Duration) {
        self.lock().latency.flushed(Instant::now(), time);
    }

    /// Returns the time since the last contact with the cluster.
    pub fn since_last_contact(&self) -> Duration {
        self.lock().since_last_contact()
    }

    /// Publishes why the engine stops. A repair follows if the reason is corruption. Only the first
    /// call for each engine has an effect.
    pub fn engine_stopped(&self, reason: StopReason) {
        let corruption = Corruption::of(&reason).filter(|_| self.is_self_healing);
        let phase = match corruption {
            Some(it) => Phase::Repairing(reason, Repair::new(it.to_string(), SystemTime::now())),
            None => Phase::Stopped(reason),
        };
        self.enter(phase, |old| matches!(old, Phase::Opening | Phase::Running));
    }

    /// Publishes the final stop reason, even during a repair, unless there already is one.
    pub fn stopped(&self, reason: StopReason) {
        self.enter(Phase::Stopped(reason), |old| {
            !matches!(old, Phase::Stopped(_))
        });
    }

    /// Enters a phase without an engine, if `may_leave` accepts the current phase.
    fn enter(&self, phase: Phase, may_leave: fn(&Phase) -> bool) {
        let event = match &phase {
            Phase::Stopped(reason) => Some(Event::Stopped(reason.clone())),
            _ => None,
        };
        let has_changed = self.change(|inner| may_leave(&inner.phase) && inner.enter(phase));
        if let Some(event) = event.filter(|_| has_changed) {
            self.observer.emit(&event);
        }
    }

    /// Returns whether the engine has stopped for a repair.
    pub fn is_repairing(&self) -> bool {
        matches!(self.lock().phase, Phase::Repairing(..))
    }

    /// Returns why a queue is closed. A stop is final, so if the replica has not stopped, the cause
    /// was a repair, even if that has ended in the meantime.
    pub fn unavailable(&self) -> Unavailable {
        let inner = self.lock();
        match (&inner.phase, &inner.status.rejected) {
            (Phase::Stopped(_), _) => Unavailable::Stopped,
            (Phase::Opening, Some(rejected)) => Unavailable::Rejected(rejected.clone()),
            (Phase::Opening, None) => match &inner.status.joining {
                Some(reason) => Unavailable::Joining(reason.clone().into()),
                None => Unavailable::NoLeader,
            },
            _ => Unavailable::Repairing,
        }
    }

    /// Returns why the engine has ended, even if a repair follows.
    pub fn stop_reason(&self) -> Option<StopReason> {
        match &self.lock().phase {
            Phase::Opening | Phase::Running => None,
            Phase::Repairing(reason, _) | Phase::Stopped(reason) => Some(reason.clone()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn new(id: ReplicaId, timing: Timing) -> Self {
        let now = clock::now();
        Self {
            phase: Phase::Opening,
            status: Status::new(id, timing),
            applier: ApplierProgress::default(),
            started_at: 0,
            contact: 0,
            time_ahead: now.wall.wrapping_sub(now.monotonic),
            updates: 0,
            conditions: Vec::new(),
            latency: LatencyTracker::default(),
            connections: Connections::default(),
        }
    }

    fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    fn enter(&mut self, phase: Phase) -> bool {
        self.phase = phase;
        self.status.leader = None;
        self.status.state = State::Follower;
        self.status.followers.clear();
        self.status.others_form_majority = false;
        true
    }

    fn publish<M: RawStateMachine>(&mut self, engine: &Engine<M>) {
        let (raft, rejected) = (engine.raft(), engine.rejected_by());
        self.contact = raft.last_contact();
        self.time_ahead = engine.time_ahead();
        if raft.state() != State::Leader {
            self.latency.round_trips.clear();
        }
        let (status, membership) = (&mut self.status, raft.membership());
        if !matches!(self.phase, Phase::Running) {
            return;
        }
        status.last_index = raft.last().index;
        status.durable = raft.durable();
        status.election_timeout = raft.election_timeout();
        status.committed = raft.committed();
        status.others_form_majority = engine.others_form_majority();
        status.is_voter = raft.is_committed_voter();
        status.applied_term = raft.term_at(raft.applied()).unwrap_or(0);
        status.followers.clear();
        let round_trips = &self.latency.round_trips;
        status
            .followers
            .extend(raft.followers().map(|follower| Follower {
                id: follower.id.replica,
                durable: follower.match_index,
                needs_snapshot: follower.needs_snapshot.is_some(),
                snapshot_bytes: follower.snapshot_bytes,
                is_stalled: follower.is_stalled,
                round_trip: round_trips.get(&follower.id.replica).copied(),
            }));
        // While a data directory is being replaced, only the one that is ahead stands for its id.
        status
            .followers
            .sort_by_key(|follower| (follower.id, Reverse(follower.durable)));
        status.followers.dedup_by_key(|follower| follower.id);
        let leadership = (
            raft.state(),
            raft.term(),
            raft.leader().map(|id| id.replica),
        );
        let timing = raft.config().timing;
        let has_new_members = status.members_version != membership.version;
        if (status.state, status.term, status.leader) == leadership
            && status.timing == timing
            && !has_new_members
            && status.rejected.as_ref() == rejected
        {
            return;
        }
        status.rejected = rejected.cloned();
        (status.state, status.term, status.leader) = leadership;
        status.timing = timing;
        if has_new_members {
            status.set_membership(membership);
        }
        status.revision += 1;
    }

    fn since_last_contact(&self) -> Duration {
        // The state that a repair produces is unrelated to any earlier contact.
        if self.contact > self.started_at && !matches!(self.phase, Phase::Repairing(..)) {
            Duration::from_nanos(clock::monotonic().saturating_sub(self.contact))
        } else {
            Duration::MAX
        }
    }

    /// Builds the public status. Any index that is lower than the applied index is raised to match
    /// it, because the applier may publish its progress before the Raft thread does.
    fn get(&self) -> Status {
        let applied = self.applier.applied.load(Ordering::Acquire);
        let mut status = Status {
            last_index: self.status.last_index.max(applied),
            durable: self.status.durable.max(applied),
            committed: self.status.committed.max(applied),
            applied,
            time: from_unix_nanos(clock::monotonic().wrapping_add(self.time_ahead)),
            last_matching_digest: self.applier.last_matching_digest.load(Ordering::Acquire),
            since_last_contact: self.since_last_contact(),
            max_fsync_latency: self.latency.flush(),
            disconnected: self.connections.errors(&self.status.members),
            ..self.status.clone()
        };
        match &self.phase {
            Phase::Repairing(_, repair) => status.repair = Some(repair.clone()),
            Phase::Stopped(reason) => {
                // The leader does not send a replica the membership that removes it.
                if *reason == StopReason::Removed {
                    let others = status.members.iter().filter(|it| it.id != status.id);
                    status.members = others.cloned().collect();
                }
                status.stopped = Some(reason.clone());
            }
            Phase::Running if status.leader.is_none() => {
                for repair in status
                    .repair
                    .iter_mut()
                    .filter(|it| it.finished_at.is_none())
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
    std::mem::replace(field, value) != *field
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status of a newly started replica with the given applied index.
    fn shared(applied: u64) -> SharedStatus {
        let id = ReplicaId(1);
        let shared = SharedStatus::new(id, Timing::default(), Observer::new(id, Vec::new()), false);
        shared.lock().applier.applied = Arc::new(applied.into());
        shared
    }

    #[test]
    fn applied_entries_are_reported_as_committed() {
        let status = shared(5).get();
        assert_eq!(
            [status.last_index, status.durable, status.committed],
            [5; 3]
        );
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
        shared.stopped(StopReason::Requested);
        assert!(waiting.wait().is_ok());
    }
}
