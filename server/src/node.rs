//! The API's handle to the replica. It proposes commands, makes reads linearizable, and converts
//! failures to etcd's gRPC errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use littleraft::Replica;
use littleraft::config::Timing;
use littleraft::error::{
    MembersError, ProposeError, ReadError, StopReason, TransferError, Unavailable,
};
use littleraft::membership::{Member, MemberChange, Membership, ReplicaId, Role};
use littleraft::raw::RawStateMachine;
use littleraft::request::ProposeOptions;
use littleraft::status::{State, Status as ReplicaStatus};
use prost::Message;
use tokio::sync::watch;
use tonic::Status;

use crate::barrier::ReadBarrier;
use crate::command::command::Kind;
use crate::command::{Caller, CheckpointLeases, Command, Lease, to_unix_nanos};
use crate::metrics::Metrics;
use crate::status::{
    members_error_status, no_leader, not_leader, rejected, stopped, timed_out, transfer_timed_out,
    unavailable_status,
};
use crate::store::{
    CommandResponse, LeaseQuery, LeaseQueryResponse, LeaseTime, Reader, Rejection, Store, encode,
    encode_for, txn_cost,
};
use crate::work::offload;

/// How long a command that frees space is retried while the log's disk is full. A retry can succeed
/// because the leader's store checks the disk every second and, if the disk is full, releases part
/// of its reserved space for the log to use.
const SPACE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between those retries.
const SPACE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a membership change waits for a leader and for earlier changes to finish.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The retry interval for a leader query that the leader cannot answer yet.
const QUERY_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The total timeout for those retries.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which a starting member checks whether its promotion is committed.
const PROMOTION_INTERVAL: Duration = Duration::from_millis(20);

/// The API's handle to the replica.
#[derive(Clone)]
pub struct Node {
    cluster_id: u64,
    replica: Replica<Store>,
    max_request_bytes: usize,
    metrics: Arc<Metrics>,
    started_as_voter: bool,
    has_caught_up: Arc<AtomicBool>,
    barrier: ReadBarrier,
}

impl Node {
    /// Creates a node that proposes commands of up to `max_request_bytes` bytes to `replica` and
    /// records metrics for them.
    pub fn new(replica: Replica<Store>, max_request_bytes: usize, metrics: Arc<Metrics>) -> Self {
        let status = replica.status();
        Self {
            cluster_id: status.cluster_id.unwrap_or_default(),
            replica,
            max_request_bytes,
            metrics,
            started_as_voter: has_applied_promotion(&status),
            has_caught_up: Arc::default(),
            barrier: ReadBarrier::default(),
        }
    }

    /// Proposes a command and returns the store's response.
    ///
    /// # Errors
    ///
    /// Returns an etcd-compatible status if the store rejects the command or the proposal fails.
    pub async fn propose(&self, command: Kind) -> Result<CommandResponse, Status> {
        self.propose_for(Caller::default(), command).await
    }

    /// Proposes a command on behalf of `caller`, whose permissions are checked.
    ///
    /// # Errors
    ///
    /// Fails like [`propose`](Self::propose), and also if the caller lacks permission.
    pub async fn propose_for(
        &self,
        caller: Caller,
        command: Kind,
    ) -> Result<CommandResponse, Status> {
        let may_nest = matches!(command, Kind::Txn(_));
        let space_timeout = if frees_space(&command) { SPACE_TIMEOUT } else { Duration::ZERO };
        // An anonymous caller is omitted from the log entry.
        let caller = Some(caller).filter(|caller| !caller.user.is_empty());
        let command = encode_for(caller, command);
        if command.len() > self.max_request_bytes {
            return Err(rejected(Rejection::TooLarge));
        }
        // Reject a transaction that is nested too deeply to decode, because an undecodable log
        // entry would stop every member.
        if may_nest && Command::decode(command.clone()).is_err() {
            return Err(rejected(Rejection::TooManyOps));
        }
        let started_at = Instant::now();
        let pending = self.metrics.propose();
        let applied = loop {
            match self.replica.propose(command.clone()).await {
                Err(ProposeError::Unavailable(Unavailable::DiskFull))
                    if started_at.elapsed() < space_timeout =>
                {
                    tokio::time::sleep(SPACE_INTERVAL).await;
                }
                applied => break applied,
            }
        };
        drop(pending);
        if applied.is_err() {
            self.metrics.proposal_failed();
        }
        let applied = applied.map_err(propose_error_status)?;
        let applied = applied.map_err(rejected)?;
        if applied.is_long() {
            offload(|| applied.into_response()).await
        } else {
            applied.into_response().map_err(rejected)
        }
    }

    /// Proposes a command that takes effect only in `term`.
    ///
    /// # Errors
    ///
    /// Returns an error if the command was not applied or its outcome is unknown.
    pub fn propose_in_term(
        &self,
        term: u64,
        command: Kind,
    ) -> impl Future<Output = Result<(), ProposeError>> {
        let options = ProposeOptions::new().in_term(term);
        let applied = self.replica.propose_with(encode(command), options);
        async { applied.await.map(drop) }
    }

    /// Queries the leader for the TTLs of the leases in `ids`, in order. If `renew` is set,
    /// the leader also renews them.
    ///
    /// # Errors
    ///
    /// Returns an etcd-compatible status if no leader responds in time.
    pub async fn lease_times(&self, ids: Vec<i64>, renew: bool) -> Result<Vec<LeaseTime>, Status> {
        let count = ids.len();
        let started_at = Instant::now();
        let query = Bytes::from(LeaseQuery { ids, renew }.encode_to_vec());
        loop {
            let response = self.replica.query_leader(query.clone()).await;
            let times = LeaseQueryResponse::decode(response.map_err(read_error_status)?)
                .unwrap_or_default()
                .times;
            let leases: Vec<_> = times
                .iter()
                .filter_map(|time| time.checkpointed)
                .map(|lease| Lease { remaining: 0, ..lease })
                .collect();
            if renew && !leases.is_empty() {
                self.propose(Kind::CheckpointLeases(CheckpointLeases { leases })).await?;
            } else if times.len() == count && !times.iter().any(|time| time.is_pending) {
                return Ok(times);
            }
            if started_at.elapsed() > LEADER_TIMEOUT {
                return Err(timed_out());
            }
            tokio::time::sleep(QUERY_RETRY_INTERVAL).await;
        }
    }

    /// Waits until this replica is the leader and returns its term.
    pub async fn wait_for_leadership(&self) -> u64 {
        match self.replica.status_when(|status| status.state == State::Leader).await {
            Ok(status) => status.term,
            // The replica has stopped and will never become leader.
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits until this replica is no longer the leader of `term`.
    pub async fn leadership_lost(&self, term: u64) {
        let is_lost =
            move |status: &ReplicaStatus| (status.state, status.term) != (State::Leader, term);
        drop(self.replica.status_when(is_lost).await);
    }

    /// Returns the current cluster time in nanoseconds since the Unix epoch.
    pub fn time(&self) -> u64 {
        to_unix_nanos(self.replica.status().time)
    }

    /// Waits until this replica has applied every write that any replica acknowledged before the
    /// call.
    ///
    /// # Errors
    ///
    /// Returns an etcd-compatible status if there is no leader or this replica cannot serve the
    /// read.
    pub async fn barrier(&self) -> Result<(), Status> {
        let replica = self.replica.clone();
        let confirm = async move { replica.read(|_| ()).await.map_err(read_error_status) };
        self.barrier.pass(confirm).await
    }

    /// Waits until this replica has applied a commit index that a leader confirmed after this
    /// replica started. Until then, the local state may be older than the state that clients
    /// observed before the restart.
    ///
    /// A new or rejoining member also waits for its promotion to voter, because operators take down
    /// the next member as soon as this one serves requests.
    ///
    /// # Errors
    ///
    /// Fails like [`barrier`](Self::barrier), and also if the promotion times out.
    pub async fn catch_up(&self) -> Result<(), Status> {
        if self.has_caught_up() {
            return Ok(());
        }
        self.barrier().await?;
        let deadline = Instant::now() + self.change_timeout();
        while awaits_promotion(&self.status()) {
            if Instant::now() > deadline {
                // Only this error guarantees to clients that their write was not proposed.
                return Err(no_leader());
            }
            tokio::time::sleep(PROMOTION_INTERVAL).await;
        }
        self.has_caught_up.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Waits until the store has the cluster's auth state. Authentication is disabled in an empty
    /// store, so a new or rejoining member must not rely on its store too early. A restarted voter
    /// does not wait, so that it can be inspected without a quorum.
    ///
    /// # Errors
    ///
    /// Fails like [`barrier`](Self::barrier).
    pub async fn wait_for_auth_state(&self) -> Result<(), Status> {
        if self.started_as_voter || self.has_caught_up() || has_applied_promotion(&self.status()) {
            return Ok(());
        }
        self.barrier().await
    }

    /// Returns whether [`catch_up`](Self::catch_up) has succeeded since startup.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Relaxed)
    }

    /// Changes the cluster membership.
    ///
    /// # Errors
    ///
    /// Returns an etcd-compatible status if the change failed or its outcome is unknown.
    pub async fn change_members(&self, change: MemberChange) -> Result<Membership, Status> {
        let change = change.timeout(self.change_timeout());
        let changed = self.replica.change_members(change).await;
        changed.map_err(members_error_status)
    }

    /// Returns the timeout for a membership change, which takes up to six round trips. On a slow
    /// network, it grows with the effective election timeout, up to twice its configured value.
    fn change_timeout(&self) -> Duration {
        let status = self.status();
        let configured = CHANGE_TIMEOUT.max(3 * status.timing.election);
        (3 * status.election_timeout).clamp(configured, 2 * configured)
    }

    /// Changes the cluster-wide timeouts.
    ///
    /// # Errors
    ///
    /// Fails like [`change_members`](Self::change_members).
    pub async fn set_timing(&self, timing: Timing) -> Result<Membership, Status> {
        let changed =
            tokio::time::timeout(self.change_timeout(), self.replica.set_timing(timing)).await;
        changed.unwrap_or(Err(MembersError::Unknown)).map_err(members_error_status)
    }

    /// Transfers leadership to the voter `to` and waits until this replica observes the new leader.
    /// The transfer is attempted only once, because writes are blocked during a transfer and the
    /// target may be down.
    ///
    /// # Errors
    ///
    /// Returns an error if the transfer is rejected or times out.
    pub async fn move_leader(&self, to: ReplicaId) -> Result<(), Status> {
        // As in etcd, a follower does not forward the request.
        let status = self.replica.status();
        match status.leader {
            Some(leader) if leader == to => return Ok(()),
            Some(leader) if leader == status.id => {}
            _ => return Err(not_leader()),
        }
        match self.replica.transfer_leadership(Some(to)).await {
            Ok(_) => Ok(()),
            Err(TransferError::TimedOut) if self.replica.status().stopped.is_some() => {
                Err(stopped())
            }
            Err(TransferError::TimedOut) => Err(transfer_timed_out()),
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }

    /// Returns the cluster ID, which is the same on all members and is not affected by membership
    /// changes.
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// Waits for a leadership or membership change, for at most `time`.
    pub async fn changed_or(&self, time: Duration) {
        let revision = self.replica.status().revision;
        let changed = self.replica.status_when(move |status| status.revision > revision);
        drop(tokio::time::timeout(time, changed).await);
    }

    /// Waits until this replica has a leader if `is_known` is `true`, or has no leader if it is
    /// `false`. Never completes once the replica has stopped.
    pub async fn until_leader(&self, is_known: bool) {
        let known = self.replica.status_when(move |status| status.leader.is_some() == is_known);
        if known.await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns the replica's status.
    pub fn status(&self) -> ReplicaStatus {
        self.replica.status()
    }

    /// Waits until the replica has stopped, and returns the reason.
    pub async fn ended(&self) -> StopReason {
        let never = self.replica.status_when(|_| false).await;
        never.expect_err("wait should end only when the replica stops")
    }

    /// Returns a flag that is set when `stopping` is set, or a repair or a pause closes the store.
    pub fn closing(&self, mut stopping: watch::Receiver<bool>) -> watch::Receiver<bool> {
        let (closing, receiver) = watch::channel(false);
        let replica = self.replica.clone();
        tokio::spawn(async move {
            let interrupted = async {
                let is_closed = |status: &_| is_store_closed(&replica, status);
                wait_for_status(&replica, is_closed).await.stopped.is_none()
            };
            tokio::select! {
                _ = stopping.wait_for(|stop| *stop) => {}
                true = interrupted => {}
            }
            closing.send_replace(true);
        });
        receiver
    }

    /// Returns whether the member can serve again after its API has been closed.
    pub fn can_continue(&self, reader: &Reader) -> bool {
        can_continue(&self.replica, reader)
    }

    /// Starts a graceful shutdown of the replica without waiting for it.
    pub fn begin_stop(&self) {
        drop(self.replica.stop());
    }
}

/// Returns whether a member is a learner that will not be promoted automatically.
pub fn is_permanent_learner(member: &Member) -> bool {
    member.role == Role::Learner && member.next_role != Some(Role::Voter)
}

/// Returns whether this member is meant to vote, but does not vote yet.
pub fn awaits_promotion(status: &ReplicaStatus) -> bool {
    let own = status.membership.member(status.id);
    !status.is_voter && !own.is_some_and(is_permanent_learner)
}

/// Returns `true` if the store is certain to be at least as new as this member's promotion.
fn has_applied_promotion(status: &ReplicaStatus) -> bool {
    status.is_voter && status.applied >= status.committed
}

/// Returns whether a command stores no values and may free space.
fn frees_space(command: &Kind) -> bool {
    match command {
        Kind::DeleteRange(_) | Kind::Compact(_) | Kind::LeaseRevoke(_) => true,
        Kind::Txn(request) => txn_cost(request) == 0,
        _ => false,
    }
}

/// Waits for a status that satisfies `condition`, which may also depend on
/// [`Replica::is_repairing`]. The condition must be true for a stopped replica.
pub async fn wait_for_status<M: RawStateMachine>(
    replica: &Replica<M>,
    condition: impl Fn(&ReplicaStatus) -> bool,
) -> ReplicaStatus {
    loop {
        let status = replica.status();
        if condition(&status) {
            return status;
        }
        // Stopping the replica also changes its status, so the next iteration detects the stop.
        drop(replica.status_when(move |current| current.revision > status.revision).await);
    }
}

/// Returns whether the API must not use the store, because the replica has stopped, is being
/// repaired or is paused. Watches and serializable reads bypass the replica, which would reject
/// them.
pub fn is_store_closed(replica: &Replica<Store>, status: &ReplicaStatus) -> bool {
    status.stopped.is_some() || replica.is_repairing() || is_paused(status)
}

/// Returns whether the replica has lost a comparison that a missing member may still decide.
pub fn is_paused(status: &ReplicaStatus) -> bool {
    status.apply_error.as_ref().is_some_and(|error| error.is_divergence())
}

/// Returns whether the replica runs, and its store is either intact or being repaired.
pub fn can_continue(replica: &Replica<Store>, reader: &Reader) -> bool {
    replica.status().stopped.is_none() && (replica.is_repairing() || reader.failure().is_none())
}

fn read_error_status(error: ReadError) -> Status {
    match error {
        ReadError::Unavailable(cause) => unavailable_status(cause),
        // Reads are always safe to retry, so there is no separate error for an unknown outcome.
        _ => no_leader(),
    }
}

/// Converts a proposal error to a gRPC status. Clients interpret "no leader" as a guarantee that
/// nothing was proposed, so a proposal with an unknown outcome is reported as a timeout instead.
pub fn propose_error_status(error: ProposeError) -> Status {
    match error {
        ProposeError::Unavailable(cause) => unavailable_status(cause),
        ProposeError::TooLarge { .. } => rejected(Rejection::TooLarge),
        _ => timed_out(),
    }
}
