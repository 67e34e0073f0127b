//! Readiness probes. A replica is ready only if it can currently serve a read, which requires more
//! than having a leader, and if it is a voter, so that another replica can be taken down.

use std::fmt::Display;
use std::time::Duration;

use littleraft::status::Status;
use thiserror::Error;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The probe timeout. It is long enough to cover a leader failover, because client requests also
/// survive a failover.
const TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF: Duration = Duration::from_millis(50);

/// The reason why a replica cannot serve requests.
#[derive(Debug, Error)]
#[error("not ready: {0}")]
pub struct NotReady(String);

impl NotReady {
    /// Returns the reason why the replica's repair is waiting for the other replicas, if it is.
    pub fn of_repair(status: &Status) -> Option<Self> {
        let reason = status.repair.as_ref()?.waiting.as_ref()?;
        Some(Self(format!("repair is waiting for peers: {reason}")))
    }
}

/// Retries `probe` until it succeeds and the replica is a voter, for at most two seconds.
///
/// # Errors
/// Returns an error if no attempt succeeds in time.
pub async fn probe_readiness<T, E: Display, F: Future<Output = Result<T, E>>>(
    status: impl Fn() -> Status,
    probe: impl Fn() -> F,
) -> Result<T, NotReady> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let reason = match timeout_at(deadline, probe()).await {
            Ok(Ok(value)) if status().is_voter => return Ok(value),
            Ok(Ok(_)) => "the replica is not a voter yet".to_owned(),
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
