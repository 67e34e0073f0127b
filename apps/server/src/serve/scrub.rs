//! Periodically reads every record in the store, so that corruption is detected while other members
//! still have intact copies.

use std::future::pending;
use std::panic::resume_unwind;
use std::time::Duration;

use littleraft::cluster::{Member, Membership};
use littleraft::status::{PeerProbe, Status};
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::sleep;

use super::peers::SLOW_PROBE;
use crate::store::{Reader, Revision, StoreError};

/// The number of bytes that a scrub reads between pauses. This limits the scrub to 10 MB/s.
const STEP_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(100);
const EXISTENCE_INTERVAL: Duration = Duration::from_secs(1);
/// The intervals at which a postponed repair is reconsidered, and at which it is logged.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const RETRIES_PER_WARNING: u64 = 60;

/// Scrubs the store once per interval. If corruption is found, the store is marked as failed, which
/// triggers a repair. A repair takes this member out of service, so that is postponed until
/// `is_dispensable` returns `true`.
pub(super) async fn run(
    reader: Reader,
    interval: Duration,
    is_dispensable: impl Fn() -> bool + Clone + Send + 'static,
) {
    let error = loop {
        tokio::select! {
            () = sleep(interval) => {}
            () = reader.suspected() => {}
        }
        if let Err(error) = scrub(&reader).await {
            break error;
        }
    };
    for attempt in 0.. {
        if run_blocking(is_dispensable.clone()).await {
            break;
        }
        if attempt % RETRIES_PER_WARNING == 0 {
            let text = "postponing the repair of the store, because the cluster needs this member";
            tracing::error!(%error, "{text}");
        }
        sleep(RETRY_INTERVAL).await;
    }
    reader.fail(error);
}

async fn scrub(reader: &Reader) -> Result<(), StoreError> {
    let mut next = Some(Revision::default());
    while let Some(from) = next {
        let reader = reader.clone();
        next = run_blocking(move || reader.scrub(from, STEP_BYTES)).await?;
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Runs `work` on a blocking thread, and propagates its panic. Never returns if the runtime shuts
/// down first.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work)
        .await
        .map_err(JoinError::try_into_panic)
    {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_canceled)) => pending().await,
    }
}

/// Returns whether the other members can keep committing without this one, and can replace its
/// state. Blocks while it queries them.
pub(super) fn is_dispensable(status: &Status, client: &PeerProbe) -> bool {
    let is_ready = |member: &&Member| {
        let replies = client.status(std::slice::from_ref(&member.address), SLOW_PROBE);
        replies.iter().any(|peer| {
            peer.cluster == status.cluster_id
                && peer.has_leader
                && (member.witness || peer.applied >= status.applied)
        })
    };
    let others = status
        .members
        .iter()
        .filter(|member| member.id != status.id);
    are_enough(&status.members, &Vec::from_iter(others.filter(is_ready)))
}

/// Returns whether the `ready` members form a quorum that includes a full replica.
fn are_enough(members: &[Member], ready: &[&Member]) -> bool {
    let is_ready = |id| ready.iter().any(|member| member.id == id);
    ready.iter().any(|member| !member.witness)
        && Membership::initial(members.to_vec()).has_quorum(is_ready)
}

/// Checks periodically that the store file exists. If the file is deleted, the store is marked as
/// failed, which triggers a repair.
pub(super) async fn watch_file(reader: Reader) {
    while reader.check_exists().is_ok() {
        sleep(EXISTENCE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repair_needs_a_quorum_with_a_full_replica() {
        let members = [
            Member::voter(1, "a"),
            Member::voter(2, "b"),
            Member::witness(3, "c"),
            Member::witness(4, "d"),
            Member::witness(5, "e"),
        ];
        let [_, full, first, second, third] = members.each_ref();
        assert!(are_enough(&members, &[full, first, second]));
        assert!(!are_enough(&members, &[full, first]));
        assert!(!are_enough(&members, &[first, second, third]));
    }
}
