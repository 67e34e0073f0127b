//! The status of a replica, and notifications about its changes.

mod connections;
mod latency;
mod repair;

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use little_raft_core::State;
use little_raft_core::{InstanceId, Member, Membership, Raft, ReplicaId, Role, Timing};

use self::connections::Connections;
use self::latency::LatencyTracker;
use crate::clock;
use little_raft_engine::Versions;
use little_raft_engine::context::from_unix_nanos;
use little_raft_engine::error::{Rejected, StopReason, TransferError};
use little_raft_engine::event::{Event, Repair};
use little_raft_engine::pending::{Answer, Pending};

/// A snapshot of a replica's status, returned by [`Replica::status`](crate::Replica::status).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The id of the replica.
    pub id: ReplicaId,
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The committed instance id.
    pub(crate) instance: Option<InstanceId>,
    /// The hash of the cluster's token, or of the configured one until the membership has it.
    pub(crate) token_hash: Option<u64>,
    /// A counter that increases whenever leadership, membership, timing or an error changes, but
    /// not when only the indices or the state of the network change.
    pub revision: u64,
    /// The cluster time, which is approximately the [`Context::time`](crate::Context::time) of a
    /// command proposed now.
    pub time: SystemTime,
    /// The replica's Raft state, such as leader, follower or candidate.
    pub state: State,
    /// The current term.
    pub term: u64,
    /// The current leader, if known.
    pub leader: Option<ReplicaId>,
    /// The index of the last entry in the log.
    pub last: u64,
    /// The index of the last entry that this replica has synced to disk.
    pub durable: u64,
    /// The highest index that is known to be committed.
    pub committed: u64,
    /// The index of the last entry that the state machine has applied. This value is not meaningful
    /// on a witness.
    pub applied: u64,
    /// The term of the last applied entry. It may briefly lag behind [`applied`](Self::applied).
    pub applied_term: u64,
    /// The last index at which the state machine's [digest](crate::StateMachine::digest) matched
    /// the digests of a majority of the replicas, or 0 if there has been no match since startup.
    pub last_matching_digest: u64,
    /// The members of the cluster.
    pub members: Arc<[Member]>,
    /// The version of the membership, which increases with every change.
    pub members_version: u64,
    /// Whether this replica's role as a voter is committed. After adding or repairing a member,
    /// wait for this and for a [`leader`](Self::leader) before taking down another one.
    pub is_voter: bool,
    /// The [version](crate::StateMachine::VERSION) of the state machine that is in effect at the
    /// applied index. A witness applies nothing, so it always reports 0.
    pub cluster_version: u32,
    /// The members that prevent the cluster version from increasing, because they run an older
    /// binary or are down. The list is empty unless some member has reported a higher version.
    pub upgrade_blockers: Vec<ReplicaId>,
    /// The configured timeouts of this replica.
    pub timing: Timing,
    /// The effective election timeout, which exceeds the [configured one](Self::timing) while the
    /// network is slow or elections fail.
    pub election_timeout: Duration,
    /// The cluster-wide timeouts, if they have been [set](crate::Replica::set_timing).
    pub cluster_timing: Option<Timing>,
    /// The progress of each responsive follower, if this replica is the leader. Unreachable members
    /// are omitted.
    pub followers: Vec<Follower>,
    /// The time since this replica was last in contact with the leader. On the leader, this is the
    /// time since its last contact with a majority. The value is [`Duration::MAX`] if there has
    /// been no contact since startup.
    pub out_of_contact: Duration,
    /// The maximum fsync latency of the log during the last one to two minutes.
    pub flush: Duration,
    /// The members to which the TCP transport has no connection, each with the last error.
    pub disconnected: BTreeMap<ReplicaId, Arc<str>>,
    /// The most recent error with which a peer rejected a connection from this replica. This field
    /// is set only while this replica has no leader.
    pub rejected: Option<Rejected>,
    /// The last [repair](crate::Builder::healing), which may still be in progress.
    pub repair: Option<Repair>,
    /// The I/O error that is preventing entries from being applied. It is cleared when a retry
    /// succeeds.
    pub apply_error: Option<ApplyError>,
    /// The reason why the last snapshot failed. The log keeps growing until a snapshot succeeds.
    pub snapshot_error: Option<Arc<str>>,
    /// The reason why the replica has stopped permanently. It remains `None` during a repair.
    pub stopped: Option<StopReason>,
}

/// An I/O error from the state machine that has [paused the application of
/// entries](crate::raw::RawStateMachine::apply).
///
/// The replica keeps replicating and voting, but its reads wait and may time out. A leader
/// transfers leadership or, if no other replica is eligible, rejects proposals with
/// [`DiskFull`](crate::error::ProposeError::DiskFull) or
/// [`ApplyPaused`](crate::error::ProposeError::ApplyPaused), depending on the error.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ApplyError {
    /// The index that is being applied, committed or restored.
    pub index: u64,
    /// The kind of the error.
    pub kind: io::ErrorKind,
    /// The message of the error.
    pub message: Arc<str>,
}

impl std::fmt::Display for ApplyError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { index, message, .. } = self;
        write!(
            f,
            "applying is paused at index {index} until a retry succeeds: {message}"
        )
    }
}

/// The replication progress of a follower, as tracked by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Follower {
    /// The id of the follower.
    pub id: ReplicaId,
    /// The index of the last entry that the follower has synced to disk.
    pub durable: u64,
    /// Whether the follower needs a snapshot to catch up.
    pub needs_snapshot: bool,
    /// The number of bytes that the follower has stored of that snapshot.
    pub snapshot_bytes: u64,
    /// Whether the follower lacks entries, and has made no progress for five election timeouts.
    pub is_stalled: bool,
    /// The minimum round-trip time to the follower during the last second.
    pub round_trip: Option<Duration>,
}

impl Status {
    /// Returns the latest membership, with the committed instance id.
    pub(crate) fn membership(&self) -> Membership {
        Membership {
            version: self.members_version,
            members: self.members.to_vec(),
            timing: self.cluster_timing,
            instance: self.instance,
            token_hash: self.token_hash,
        }
    }

    /// Returns whether this replica is the leader and another member is eligible to replace it.
    pub(crate) fn has_successor(&self) -> bool {
        let could_lead = self.members.iter().filter(|member| could_lead(member));
        self.state == State::Leader && could_lead.count() > 1
    }

    /// Returns whether the membership lists this replica as a [witness](crate::cluster::Witness).
    pub fn is_witness(&self) -> bool {
        let own = self.members.iter().find(|member| member.id == self.id);
        own.is_some_and(|member| member.witness)
    }

    /// Checks that leadership can be transferred to `to`, or to any member if it is `None`.
    pub(crate) fn check_transfer(&self, to: Option<ReplicaId>) -> Result<(), TransferError> {
        if self.state != State::Leader {
            let leader = self.leader;
            return Err(TransferError::NotLeader { leader });
        }
        let Some(id) = to else {
            let has_successor = self.has_successor();
            return has_successor
                .then_some(())
                .ok_or(TransferError::NoOtherCandidate);
        };
        match self.members.iter().find(|member| member.id == id) {
            Some(member) if member.witness => Err(TransferError::Witness { id }),
            Some(member) if could_lead(member) => Ok(()),
            _ => Err(TransferError::NotAVoter { id }),
        }
    }
}

fn could_lead(member: &Member) -> bool {
    member.role == Some(Role::Voter) && !member.witness
}

/// The shared status of a replica. The replica's threads write it, and the replica's handles read
/// it.
pub(crate) struct SharedStatus {
    inner: Mutex<Inner>,
    applier: ApplierProgress,
    /// The monotonic time at which the algorithm started. The time of last contact has this value
    /// until the replica's first contact with the cluster.
    began: u64,
}

/// The indices that the applier publishes directly, before it completes the corresponding requests.
pub(crate) struct ApplierProgress {
    /// The last applied index.
    pub(crate) applied: Arc<AtomicU64>,
    /// The last index at which a majority had the same digest.
    pub(crate) last_matching_digest: Arc<AtomicU64>,
}

/// A callback that checks a status on behalf of a waiting caller, and returns `true` when the wait
/// is over.
type Condition = Box<dyn FnMut(&Status) -> bool + Send>;

struct Inner {
    status: Status,
    /// The monotonic time of the last contact with the cluster.
    contact: u64,
    /// The offset of the cluster time from the monotonic clock, in nanoseconds.
    time_ahead: u64,
    /// The number of status updates for which the waiters' conditions have been evaluated.
    updates: u64,
    conditions: Vec<Condition>,
    latency: LatencyTracker,
    connections: Connections,
    /// The repair that is in progress after this runtime has stopped. While it is set, the public
    /// status omits the stop reason.
    repairing: Option<Repair>,
    /// The status of the runtime that has replaced this one.
    successor: Option<Arc<SharedStatus>>,
}

impl SharedStatus {
    pub(crate) fn new(raft: &Raft, applier: ApplierProgress, time_ahead: u64) -> Self {
        let membership = raft.membership();
        let status = Status {
            id: raft.config().id,
            cluster_id: raft.config().cluster,
            instance: raft.instance(),
            token_hash: membership.token_hash.or(raft.config().token_hash),
            is_voter: raft.is_committed_voter(),
            revision: 1,
            time: SystemTime::UNIX_EPOCH,
            state: raft.state(),
            term: raft.term(),
            leader: raft.leader(),
            last: raft.last().index,
            durable: raft.durable(),
            committed: raft.committed(),
            applied: 0,
            applied_term: 0,
            last_matching_digest: 0,
            members: membership.members.clone().into(),
            members_version: membership.version,
            cluster_version: 0,
            upgrade_blockers: Vec::new(),
            timing: raft.config().timing,
            cluster_timing: membership.timing,
            followers: Vec::new(),
            out_of_contact: Duration::MAX,
            flush: Duration::ZERO,
            election_timeout: raft.election_timeout(),
            disconnected: BTreeMap::new(),
            rejected: None,
            repair: None,
            apply_error: None,
            snapshot_error: None,
            stopped: None,
        };
        Self {
            applier,
            began: raft.last_contact(),
            inner: Mutex::new(Inner {
                status,
                contact: raft.last_contact(),
                time_ahead,
                updates: 0,
                conditions: Vec::new(),
                latency: LatencyTracker::default(),
                connections: Connections::default(),
                repairing: None,
                successor: None,
            }),
        }
    }

    pub(crate) fn get(&self) -> Status {
        self.status_in(&self.lock())
    }

    pub(crate) fn set_repair(&self, repair: Option<Repair>) {
        let mut inner = self.lock();
        if inner.status.repair != repair {
            inner.status.repair = repair;
            inner.status.revision += 1;
            drop(inner);
            self.evaluate_conditions();
        }
    }

    pub(crate) fn set_versions(&self, versions: &Versions) {
        let (version, blockers) = (versions.cluster(), versions.blockers());
        let mut inner = self.lock();
        let status = &mut inner.status;
        let has_changed =
            (status.cluster_version, &status.upgrade_blockers) != (version, &blockers);
        if has_changed && status.stopped.is_none() {
            (status.cluster_version, status.upgrade_blockers) = (version, blockers);
            status.revision += 1;
            drop(inner);
            self.evaluate_conditions();
        }
    }

    pub(crate) fn set_apply_error(&self, error: Option<ApplyError>) {
        self.set(|status| &mut status.apply_error, error);
    }

    pub(crate) fn set_snapshot_error(&self, error: Option<Arc<str>>) {
        self.set(|status| &mut status.snapshot_error, error);
    }

    fn set<T: PartialEq>(&self, field: fn(&mut Status) -> &mut T, value: T) {
        let mut inner = self.lock();
        if *field(&mut inner.status) != value && inner.status.stopped.is_none() {
            *field(&mut inner.status) = value;
            inner.status.revision += 1;
            drop(inner);
            self.evaluate_conditions();
        }
    }

    /// Resolves with the first `Some` that `find` returns for a status, or with the stop reason.
    pub(crate) fn when<T: Send + 'static>(
        &self,
        mut find: impl FnMut(&Status) -> Option<T> + Send + 'static,
    ) -> Pending<T, StopReason> {
        let (answer, pending) = Answer::new();
        let mut answer = Some(answer);
        let condition = move |status: &Status| {
            let stopped = || status.stopped.clone().map(Err);
            let found = catch_unwind(AssertUnwindSafe(|| find(status)));
            let found = found.map_err(|_| StopReason::Panic("in a status condition".into()));
            let Some(outcome) = found.transpose().or_else(stopped) else {
                return !answer.as_ref().is_some_and(Answer::is_awaited);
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
            if let Some(successor) = inner.successor.clone() {
                drop(inner);
                return successor.check(conditions);
            }
            if seen == Some(inner.updates) {
                return inner.conditions.append(&mut conditions);
            }
            seen = Some(inner.updates);
            let status = self.status_in(&inner);
            drop(inner);
            conditions.retain_mut(|is_over| !is_over(&status));
        }
    }

    /// Publishes the algorithm's state and the latest rejection by a peer, and then evaluates the
    /// waiters' conditions.
    pub(crate) fn update(&self, raft: &Raft, rejected: Option<&Rejected>, time_ahead: u64) {
        self.publish(raft, rejected, time_ahead);
        self.evaluate_conditions();
    }

    fn publish(&self, raft: &Raft, rejected: Option<&Rejected>, time_ahead: u64) {
        let mut inner = self.lock();
        inner.contact = raft.last_contact();
        inner.time_ahead = time_ahead;
        if raft.state() != State::Leader {
            inner.latency.round_trips.clear();
        }
        let known = &mut *inner;
        let (status, membership) = (&mut known.status, raft.membership());
        if status.stopped.is_some() {
            return;
        }
        status.last = raft.last().index;
        status.durable = raft.durable();
        status.election_timeout = raft.election_timeout();
        status.committed = raft.committed();
        status.instance = raft.instance();
        status.token_hash = membership.token_hash.or(raft.config().token_hash);
        status.is_voter = raft.is_committed_voter();
        status.applied_term = raft.term_at(raft.applied()).unwrap_or(0);
        status.followers.clear();
        let round_trips = &known.latency.round_trips;
        status
            .followers
            .extend(raft.followers().map(|follower| Follower {
                id: follower.id,
                durable: follower.match_index,
                needs_snapshot: follower.needs_snapshot.is_some(),
                snapshot_bytes: follower.snapshot_bytes,
                is_stalled: follower.is_stalled,
                round_trip: round_trips.get(&follower.id).copied(),
            }));
        let leadership = (raft.state(), raft.term(), raft.leader());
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
            status.members_version = membership.version;
            status.members = membership.members.clone().into();
            status.cluster_timing = membership.timing;
        }
        status.revision += 1;
    }

    /// Records what an event shows about the network, and returns whether to report the event.
    pub(crate) fn record(&self, event: &Event) -> bool {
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
    pub(crate) fn flushed(&self, time: Duration) {
        self.lock().latency.flushed(Instant::now(), time);
    }

    /// Returns the time since the last contact with the cluster.
    pub(crate) fn out_of_contact(&self) -> Duration {
        self.since(self.lock().contact)
    }

    fn since(&self, contact: u64) -> Duration {
        if contact > self.began {
            Duration::from_nanos(clock::monotonic().saturating_sub(contact))
        } else {
            Duration::MAX
        }
    }

    /// Publishes the reason why the runtime has stopped, or the repair that follows the stop. Only
    /// the first call has an effect and returns `true`.
    pub(crate) fn stopped(&self, reason: StopReason, repair: Option<Repair>) -> bool {
        let mut inner = self.lock();
        let is_first = inner.status.stopped.is_none();
        if is_first {
            inner.status.stopped = Some(reason);
            inner.repairing = repair;
            inner.status.leader = None;
            inner.status.state = State::Follower;
            inner.status.followers.clear();
            inner.status.revision += 1;
            drop(inner);
            self.evaluate_conditions();
        }
        is_first
    }

    pub(crate) fn instance(&self) -> Option<InstanceId> {
        self.lock().status.instance
    }

    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        self.lock().status.stopped.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Builds the public status. Any index that is lower than the applied index is raised to match
    /// it, because the applier may publish its progress before the Raft thread does.
    fn status_in(&self, inner: &Inner) -> Status {
        let applied = self.applier.applied.load(Ordering::Acquire);
        let mut status = Status {
            last: inner.status.last.max(applied),
            durable: inner.status.durable.max(applied),
            committed: inner.status.committed.max(applied),
            applied,
            time: from_unix_nanos(clock::monotonic().wrapping_add(inner.time_ahead)),
            last_matching_digest: self.applier.last_matching_digest.load(Ordering::Acquire),
            out_of_contact: self.since(inner.contact),
            flush: inner.latency.flush(),
            disconnected: inner.connections.errors(&inner.status.members),
            ..inner.status.clone()
        };
        if inner.repairing.is_some() {
            status.repair.clone_from(&inner.repairing);
            status.stopped = None;
        } else if status.leader.is_none() && status.stopped.is_none() {
            for repair in status.repair.iter_mut().filter(|it| it.ended.is_none()) {
                repair.waiting = Some("no leader is known".into());
            }
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use little_raft_core::{Config, Identity, Restored};

    use super::*;

    /// Returns the status of a newly started replica with the given applied index.
    fn shared(applied: u64) -> Arc<SharedStatus> {
        let identity = Identity {
            cluster: 1,
            replica: ReplicaId(1),
            directory_id: 1,
            incarnation: 1,
            initial_members: Vec::new(),
        };
        let raft = Raft::new(Config::new(&identity), Restored::default(), clock::now());
        let applier = ApplierProgress {
            applied: Arc::new(applied.into()),
            last_matching_digest: Arc::default(),
        };
        Arc::new(SharedStatus::new(
            &raft.expect("config should be valid"),
            applier,
            0,
        ))
    }

    #[test]
    fn applied_entries_are_reported_as_committed() {
        let status = shared(5).get();
        assert_eq!([status.last, status.durable, status.committed], [5; 3]);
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
        shared.stopped(StopReason::Requested, None);
        assert!(waiting.wait().is_ok());
    }
}
