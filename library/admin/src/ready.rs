//! Readiness probes. A replica is ready only if it can currently serve a read, which requires more
//! than having a leader, and if it has its final role, so that another replica can be taken down.

use std::time::Duration;

use littleraft::Replica;
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use littleraft_dashboard::diagnosis::{Problem, has_role, read_barrier};
use thiserror::Error;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::problem::{SHUTTING_DOWN, describe};
use crate::shutdown::is_shutting_down;

/// The probe timeout. It is long enough to cover a leader failover, because client requests also
/// survive a failover.
const TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF: Duration = Duration::from_millis(50);

/// The reason why a replica cannot serve requests.
#[derive(Debug, Error)]
#[error("not ready: {0}")]
pub(crate) struct NotReady(pub(crate) String);

impl NotReady {
    /// Returns the reason if the replica is shutting down, stopped, waiting or starting.
    fn of_lifecycle(status: &Status) -> Option<Self> {
        if is_shutting_down() {
            return Some(Self(SHUTTING_DOWN.into()));
        }
        Some(Self(match Problem::of(status)? {
            // The reason is omitted, because it may quote the application's data.
            Problem::Stopped(_) => "the replica has stopped".into(),
            problem @ (Problem::RepairWaiting(_) | Problem::Joining(_) | Problem::Starting) => {
                describe(status.id, problem)
            }
            _ => return None,
        }))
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
            Ok(Ok(())) if has_role(&replica.status()) => return Ok(()),
            Ok(Ok(())) => describe(replica.id(), Problem::AwaitsRole),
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
