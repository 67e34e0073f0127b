//! The checks at the end of each run. Unlike `assert_agreement`, they end no fault, and skip the
//! replicas that do not respond.

use std::panic::resume_unwind;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use littleraft::status::Status;
use tokio::time::timeout;

use super::hosts::Hosts;

/// The time that a replica has to reach the last index of the others.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Panics if the last states differ, or if a replica has found a divergence.
pub(super) async fn check_ending(hosts: &Hosts) {
    hosts.values.is_ending.store(true, Ordering::Relaxed);
    for group in hosts.groups() {
        let statuses = || hosts.ids().into_iter().filter_map(move |id| hosts.status(id, group));
        // The first round records the last state of each replica, which the others then pass.
        compare_at(hosts, group, 0).await;
        compare_at(hosts, group, statuses().map(|status| status.applied).max().unwrap_or(0)).await;
        statuses().for_each(|status| assert_not_diverged(&status));
    }
}

async fn compare_at(hosts: &Hosts, group: u64, index: u64) {
    let comparer = |id| Some(hosts.get(id).running.as_ref()?.get(&group)?.compare.clone());
    let comparers = hosts.ids().into_iter().filter_map(comparer);
    let reads = comparers.map(|compare| timeout(CATCH_UP_TIMEOUT, compare(index)));
    for read in join_all(reads).await {
        if let Ok(Ok(Err(panic))) = read {
            resume_unwind(panic);
        }
    }
}

/// Panics if a replica is paused, or has found a mismatch that no upgrade explains.
pub(super) fn assert_not_diverged(status: &Status) {
    let id = status.id;
    if let Some(error) = &status.apply_error {
        assert!(!error.is_divergence(), "replica {id} has diverged: {error}");
    }
    if let Some(mismatch) = status.digest_mismatch {
        assert!(
            mismatch.is_between_builds(),
            "replica {id} has found different digests, so `apply` is not deterministic: {mismatch}"
        );
    }
}
