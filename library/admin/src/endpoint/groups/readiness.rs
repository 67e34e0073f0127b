//! The readiness of a host.
//!
//! A rolling restart must wait until all groups have caught up, or it could take a quorum down. A
//! load balancer must not lose the host because of one group. The strict rule therefore applies
//! only until it has been met once.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use littleraft::raw::RawStateMachine;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout};

use super::host::{GroupState, Host, Listing};
use crate::ready::{check_role, read_barrier};
use crate::shutdown::is_shutting_down;

/// The interval between two listings, and the timeout of a read.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time in which a wiped host learns from the others which groups it misses.
const DISCOVERY_TIME: Duration = Duration::from_secs(3);
/// The number of group ids in a reason.
const SHOWN_IDS: usize = 5;

/// Returns the reason if the host is not ready. It neither blocks nor sends a message.
pub(super) fn check<M: RawStateMachine>(host: &Host<M>) -> Result<(), String> {
    find_problem(host).map_or(Ok(()), |reason| Err(format!("not ready: {reason}")))
}

fn find_problem<M: RawStateMachine>(host: &Host<M>) -> Option<String> {
    if is_shutting_down() || host.groups.stopped().is_ready() {
        return Some("the process is shutting down".into());
    }
    if let Some(reason) = &*host.starting.lock() {
        return Some(reason.clone());
    }
    let mut running = 0;
    let mut unavailable = Vec::new();
    for &group in &host.listing().all {
        if let GroupState::Running(status) = host.state(group) {
            running += 1;
            if status.leader.is_none() || status.apply_error.is_some() {
                unavailable.push(group);
            }
        }
    }
    let problem = "have no leader or are paused";
    (2 * unavailable.len() > running).then(|| describe(&unavailable, running, problem))
}

/// Lists the groups at each interval, forever, and records when the host has become ready.
pub(super) async fn monitor<M: RawStateMachine>(host: &Host<M>) {
    let discovered_at = Instant::now() + DISCOVERY_TIME;
    let mut caught_up = BTreeSet::new();
    loop {
        let now = Instant::now();
        let listed = update_listing(host).await;
        if host.starting.lock().is_some() {
            let reason = match listed {
                Ok(()) => check_groups(host, &mut caught_up).await,
                Err(error) => Some(format!("cannot list the groups: {}", error.kind())),
            };
            let early = (now < discovered_at).then(|| "the host is starting".into());
            *host.starting.lock() = reason.or(early);
        }
        sleep_until(now + INTERVAL).await;
    }
}

async fn update_listing<M: RawStateMachine>(host: &Host<M>) -> io::Result<()> {
    let groups = host.groups.clone();
    let listing = spawn_blocking(move || Listing::read(&groups)).await?;
    let listing = listing.map_err(|error| match error {
        littleraft_groups::Error::Io { source, .. } => source.kind().into(),
        _ => io::Error::other(error),
    });
    *host.listing.lock() = Arc::new(listing?);
    Ok(())
}

/// Checks the groups that have not `caught_up` yet, and describes those that delay readiness.
async fn check_groups<M: RawStateMachine>(
    host: &Host<M>,
    caught_up: &mut BTreeSet<u64>,
) -> Option<String> {
    let listing = host.listing();
    let checks = listing
        .all
        .difference(caught_up)
        .map(|&group| async move { has_caught_up(host, group).await.then_some(group) });
    let passed = join_all(checks).await;
    caught_up.extend(passed.into_iter().flatten());
    let others = listing.all.difference(caught_up).copied();
    let waiting: Vec<u64> =
        others.filter(|group| !matches!(host.state(*group), GroupState::Stopped)).collect();
    let problem = "are not open, or have not caught up";
    (!waiting.is_empty()).then(|| describe(&waiting, listing.all.len(), problem))
}

async fn has_caught_up<M: RawStateMachine>(host: &Host<M>, group: u64) -> bool {
    let Ok(replica) = host.groups.get(group) else {
        return false;
    };
    // The role is checked after the read, because a lagging replica has an old membership.
    replica.status().leader.is_some()
        && matches!(timeout(INTERVAL, read_barrier(&replica)).await, Ok(Ok(())))
        && check_role(&replica.status()).is_ok()
}

/// Returns a text such as `2 of 3 groups are not open (4, 7)`.
fn describe(groups: &[u64], total: usize, problem: &str) -> String {
    let mut ids: Vec<String> = groups.iter().take(SHOWN_IDS).map(u64::to_string).collect();
    ids.extend((groups.len() > SHOWN_IDS).then(|| "...".into()));
    format!("{} of {total} groups {problem} ({})", groups.len(), ids.join(", "))
}
