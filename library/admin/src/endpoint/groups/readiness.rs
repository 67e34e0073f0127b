//! The readiness of a host.
//!
//! A rolling restart must wait until all groups have caught up, or it could take a quorum down. A
//! load balancer must not lose the host because of one group. The strict rule therefore applies
//! only until it has been met once.
//!
//! That rule is that *each group that works has caught up here*. A group that fails only on this
//! host stops a rollout, but one that is paused or has no leader anywhere does not. At all times,
//! at least half of the groups must also be available.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use littleraft::error::{ReadError, Unavailable};
use littleraft::raw::RawStateMachine;
use littleraft_dashboard::diagnosis::{has_role, read_barrier};
use littleraft_groups::Groups;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::host::{GroupState, Host, Listing, STARTING};
use crate::problem::SHUTTING_DOWN;
use crate::ready::NotReady;
use crate::shutdown::is_shutting_down;

/// The interval between two listings.
const INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The time in which a wiped host learns which groups it misses, once the others reach it.
const DISCOVERY_TIME: Duration = Duration::from_secs(3);
/// The time without any sign of a peer after which an empty host counts as new. The peers of a
/// wiped one may still resolve its name to an old address.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
const SILENT: &str = "the host has no groups and no other host has reached it; it counts as new \
                      after a minute without a failed handshake or a message for another id";
/// The time without any sign of a leader after which a group counts as broken on all hosts. It
/// covers a few elections.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of group ids in a reason.
const SHOWN_IDS: usize = 5;

/// Returns the reason if the host is not ready. It neither blocks nor sends a message.
pub(super) fn check<M: RawStateMachine>(host: &Host<M>) -> Result<(), NotReady> {
    find_problem(host).map_or(Ok(()), |reason| Err(NotReady(reason)))
}

fn find_problem<M: RawStateMachine>(host: &Host<M>) -> Option<String> {
    if is_shutting_down() || host.groups.stopped().is_ready() {
        return Some(SHUTTING_DOWN.into());
    }
    if let Some(reason) = &*host.starting.lock() {
        return Some(reason.clone());
    }
    find_outage(host)
}

/// Describes the groups that cannot serve requests, if they are the majority.
fn find_outage<M: RawStateMachine>(host: &Host<M>) -> Option<String> {
    let mut total = 0;
    let mut unavailable = Vec::new();
    for &group in &host.listing().all {
        let is_available = match host.state(group) {
            GroupState::NotOpen | GroupState::Stopped => continue,
            GroupState::Failed => false,
            GroupState::Running(status) => status.leader.is_some() && status.apply_error.is_none(),
        };
        total += 1;
        if !is_available {
            unavailable.push(group);
        }
    }
    let problem = "have no leader, are paused or have failed";
    (2 * unavailable.len() > total).then(|| describe(&unavailable, total, problem))
}

/// Lists the groups at each interval, forever, and records when the host has become ready.
pub(super) async fn monitor<M: RawStateMachine>(host: &Host<M>) {
    let list = |groups: Groups<M>| spawn_blocking(move || read_listing(&groups)).map(|done| done?);
    monitor_with(host, list).await;
}

/// Waits until a host that has just started would pass `/ready`, without a port or a thread.
pub async fn until_ready<M: RawStateMachine>(groups: Groups<M>) {
    let host = Host::new(groups);
    let ready = async {
        while check(&host).is_err() {
            sleep(INTERVAL / 10).await;
        }
    };
    tokio::select! {
        biased;
        () = monitor_with(&host, |groups| async move { read_listing(&groups) }) => {}
        () = ready => {}
    }
}

async fn monitor_with<M: RawStateMachine, F: Future<Output = io::Result<Listing>>>(
    host: &Host<M>,
    list: impl Fn(Groups<M>) -> F,
) {
    let mut progress = Progress::default();
    loop {
        let now = Instant::now();
        let listed = list(host.groups.clone()).await.map(|new| *host.listing.lock() = new.into());
        if host.starting.lock().is_some() {
            let early = progress.check_discovery(host, now);
            let reason = match listed {
                // A host that is partitioned sees no leader, although the groups work.
                Ok(()) => progress.check(host).await.or_else(|| find_outage(host)),
                Err(error) => Some(format!("cannot list the groups: {}", error.kind())),
            };
            *host.starting.lock() = reason.or(early.map(String::from));
        }
        sleep_until(now + INTERVAL).await;
    }
}

fn read_listing<M: RawStateMachine>(groups: &Groups<M>) -> io::Result<Listing> {
    Listing::read(groups).map_err(|error| match error {
        littleraft_groups::Error::Io { source, .. } => source.kind().into(),
        _ => io::Error::other(error),
    })
}

/// The state of the groups since the start.
#[derive(Default)]
struct Progress {
    /// When the host first had a group, or was reached by one.
    found_at: Option<Instant>,
    caught_up: BTreeSet<u64>,
    /// When each other group was first listed, or last showed a leader.
    led_at: BTreeMap<u64, Instant>,
}

impl Progress {
    /// Returns a reason while the host may not know all its groups.
    fn check_discovery<M: RawStateMachine>(
        &mut self,
        host: &Host<M>,
        now: Instant,
    ) -> Option<&'static str> {
        match host.groups.silence().filter(|_| host.listing().all.is_empty()) {
            Some(silence) => (silence < SILENCE_TIMEOUT).then_some(SILENT),
            None => (now < *self.found_at.get_or_insert(now) + DISCOVERY_TIME).then_some(STARTING),
        }
    }

    /// Checks the groups that have not caught up yet, and describes those that delay readiness.
    async fn check<M: RawStateMachine>(&mut self, host: &Host<M>) -> Option<String> {
        let listing = host.listing();
        let checks = listing
            .all
            .difference(&self.caught_up)
            .map(|&group| async move { has_caught_up(host, group).await.then_some(group) });
        let passed = join_all(checks).await;
        self.caught_up.extend(passed.into_iter().flatten());
        let mut waiting: Vec<u64> = listing.all.difference(&self.caught_up).copied().collect();
        waiting.retain(|group| self.observe(host, *group));
        let problem = "are not running, or have not caught up";
        (!waiting.is_empty()).then(|| describe(&waiting, listing.all.len(), problem))
    }

    /// Records whether the group has a leader, and returns whether it may still work.
    fn observe<M: RawStateMachine>(&mut self, host: &Host<M>, group: u64) -> bool {
        let now = Instant::now();
        let led_at = self.led_at.entry(group).or_insert(now);
        let state = host.state(group);
        if host.groups.has_leader(group) || matches!(state, GroupState::NotOpen) {
            *led_at = now;
        }
        !matches!(state, GroupState::Stopped) && now < *led_at + LEADERLESS_TIMEOUT
    }
}

async fn has_caught_up<M: RawStateMachine>(host: &Host<M>, group: u64) -> bool {
    let Ok(replica) = host.groups.get(group) else {
        return false;
    };
    if replica.status().leader.is_none() {
        return false;
    }
    let is_current = match timeout(READ_TIMEOUT, read_barrier(&replica)).await {
        // A paused replica serves no read, but it completes the quorum like any other.
        Ok(Err(ReadError::Unavailable(Unavailable::Diverged(_)))) => replica.has_caught_up(),
        read => matches!(read, Ok(Ok(()))),
    };
    // The role is checked after the read, because a lagging replica has an old membership.
    is_current && has_role(&replica.status())
}

/// Returns a text such as `2 of 3 groups are not open (4, 7)`.
fn describe(groups: &[u64], total: usize, problem: &str) -> String {
    let mut ids: Vec<String> = groups.iter().take(SHOWN_IDS).map(u64::to_string).collect();
    ids.extend((groups.len() > SHOWN_IDS).then(|| "...".into()));
    format!("{} of {total} groups {problem} ({})", groups.len(), ids.join(", "))
}
