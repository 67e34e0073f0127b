//! Readiness probes. A replica is ready only if it can currently serve a read, which requires more
//! than having a leader, and if it has its final role, so that another replica can be taken down.

use std::time::Duration;

use littleraft::Replica;
use littleraft::error::{ReadError, Unavailable};
use littleraft::membership::{ReplicaId, Role};
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use thiserror::Error;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::shutdown::is_shutting_down;

/// The probe timeout. It is long enough to cover a leader failover, because client requests also
/// survive a failover.
const TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF: Duration = Duration::from_millis(50);

/// The reason why a replica cannot serve requests.
#[derive(Debug, Error)]
#[error("not ready: {0}")]
pub(crate) struct NotReady(String);

impl NotReady {
    /// Returns the reason why the replica is waiting for its peers to repair or join, if it is.
    fn of_wait(status: &Status) -> Option<Self> {
        let repair = status.repair.as_ref();
        if let Some(reason) = repair.and_then(|repair| repair.waiting.as_ref()) {
            return Some(Self(format!("repair is waiting for peers: {reason}")));
        }
        Some(Self(format!("joining: {}", status.joining.as_ref()?)))
    }

    /// Returns the reason if the replica is shutting down, stopped, waiting or starting.
    pub(crate) fn of_lifecycle(status: &Status) -> Option<Self> {
        if is_shutting_down() {
            return Some(Self("the process is shutting down".into()));
        }
        if status.stopped.is_some() {
            // The reason is omitted, because it may quote the application's data.
            return Some(Self("the replica has stopped".into()));
        }
        let is_starting = status.cluster_id.is_none();
        Self::of_wait(status).or(is_starting.then(|| Self("the replica is starting".into())))
    }
}

/// Returns whether member `id` is a learner that awaits neither a promotion nor a new data
/// directory.
pub(crate) fn is_read_replica(status: &Status, id: ReplicaId) -> bool {
    status.membership.member(id).is_some_and(|member| {
        (member.role, member.next_role) == (Role::Learner, Some(Role::Learner))
            && !member.is_rejoining
    })
}

/// Returns the reason if the replica is neither a voter nor a read replica.
pub(crate) fn check_role(status: &Status) -> Result<(), &'static str> {
    let has_role = status.is_voter || is_read_replica(status, status.id);
    if has_role { Ok(()) } else { Err("catching up, or waiting for a change of its role") }
}

/// Completes a linearizable read, without keeping the replica running. A witness serves no reads,
/// so it only needs a leader.
pub(crate) fn read_barrier<M: RawStateMachine>(
    replica: &Replica<M>,
) -> impl Future<Output = Result<(), ReadError>> + use<M> {
    let status = replica.status();
    let read = (!status.is_witness()).then(|| replica.read(|_| ()));
    async move {
        match read {
            Some(read) => read.await,
            None if status.leader.is_some() && status.stopped.is_none() => Ok(()),
            None => Err(Unavailable::NoLeader.into()),
        }
    }
}

/// Retries a read until it succeeds and the replica has its role, for at most two seconds. Fails at
/// once if the replica is starting, waiting for its peers, paused or shutting down.
pub(crate) async fn probe_readiness<M: RawStateMachine>(
    replica: &Replica<M>,
) -> Result<(), NotReady> {
    if let Some(reason) = NotReady::of_lifecycle(&replica.status()) {
        return Err(reason);
    }
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // The error is omitted, because it may quote the application's data.
        if replica.status().apply_error.is_some() {
            return Err(NotReady(
                "an error or a divergence has paused the state machine; see the log".into(),
            ));
        }
        let reason = match timeout_at(deadline, read_barrier(replica)).await {
            // The role is checked after the read, because a lagging replica has an old membership.
            Ok(Ok(())) => match check_role(&replica.status()) {
                Ok(()) => return Ok(()),
                Err(reason) => reason.to_owned(),
            },
            Ok(Err(error)) => error.to_string(),
            Err(_) => "a read timed out; the replica is lagging or has no quorum".to_owned(),
        };
        let retry_at = Instant::now() + BACKOFF;
        if retry_at >= deadline {
            return Err(NotReady(reason));
        }
        sleep_until(retry_at).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use littleraft::disk::MemoryDisk;
    use littleraft::membership::{Member, Role};
    use littleraft::transport::MemoryCluster;

    use super::check_role;

    include!("../doc/counter.rs");

    #[test]
    fn learner_has_its_role_unless_a_change_is_pending() {
        let builder = Replica::builder(1).members([(1, "one"), (2, "two")]);
        let builder = builder.disk(MemoryDisk::new()).cluster(MemoryCluster::new().link(1));
        let mut status = builder.start(Counter::default).unwrap().status();
        let mut has_role = |change: fn(&mut Member)| {
            let own = &mut Arc::make_mut(&mut status.membership).members[0];
            (own.role, own.next_role, own.is_rejoining) =
                (Role::Learner, Some(Role::Learner), false);
            change(own);
            check_role(&status).is_ok()
        };
        assert!(has_role(|_| {}));
        assert!(!has_role(|own| own.next_role = Some(Role::Voter)));
        assert!(!has_role(|own| own.next_role = None));
        assert!(!has_role(|own| own.is_rejoining = true));
    }
}
