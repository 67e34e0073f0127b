//! Detects that a replica has lost its cluster, so that waiting clients can fail over.

use std::time::Duration;

use littleraft::Replica;
use littleraft::raw::RawStateMachine;
use thiserror::Error;
use tokio::time::{Instant, sleep};

/// The minimum time without contact. It is much longer than a leader failover, which waiting
/// clients should not notice.
const MIN_SILENCE: Duration = Duration::from_secs(5);

/// The number of election timeouts without contact, which applies if the network is slow.
const ELECTIONS: u32 = 3;

/// The error for a request that was waiting on a replica without contact with a quorum.
#[derive(Clone, Copy, Debug, Error)]
#[error("the replica has lost contact with its cluster; try another replica")]
pub struct Isolated;

/// Completes once the replica has had no contact with a leader or, as the leader, with a majority,
/// for five seconds or three election timeouts, whichever is longer.
///
/// Every wait without a timeout must race against this future. Only the time since the first poll
/// counts, so create the future once per wait, outside of any loop.
pub async fn until_isolated<M: RawStateMachine>(replica: &Replica<M>) -> Isolated {
    let started_at = Instant::now();
    let mut remaining = MIN_SILENCE;
    while !remaining.is_zero() {
        sleep(remaining).await;
        let status = replica.status();
        let silence = status.since_last_contact.min(started_at.elapsed());
        let limit = MIN_SILENCE.max(ELECTIONS * status.election_timeout);
        remaining = limit.saturating_sub(silence);
    }
    Isolated
}
