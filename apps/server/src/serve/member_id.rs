//! Determines the ID of a member whose data directory is empty.
//!
//! The flags yield an ID that is derived from the peer URL. The cluster may list another ID at that
//! address, because the member was moved with `member update`, or was added under another spelling
//! of the address. The member therefore takes its ID from a running cluster if there is one. DNS is
//! used only to match the member's address against the listed addresses, never to derive an ID.

use std::sync::Once;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use littleraft::Replica;
use littleraft::cluster::Member;
use littleraft::raw::RawStateMachine;
use littleraft::status::RemoteStatus;
use littleraft_tools::inspect::discard_empty_log;

use super::ServeError;
use super::peers::{self, SLOW_PROBE};
use crate::config::{Config, DEFAULT_TOKEN, authority, is_same_endpoint};
use crate::data_dir::log_dir;

/// How long a joining member waits for a peer that has a leader.
const JOIN_TIMEOUT: Duration = SLOW_PROBE;
/// The maximum time by which unresponsive peers delay the first start of an initial member.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// The interval between later probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the entry that a running cluster has for this member, if the member is starting empty.
pub(super) fn find(config: &Config) -> Option<Member> {
    if config.is_initialized {
        return None;
    }
    if !config.joins {
        return probe(config, FIRST_PROBE_TIMEOUT);
    }
    // This read barrier ensures that a peer has applied a recent `member add`. If no peer responds,
    // the error is reported when the replica starts.
    peers::read_barrier(
        &peers::client(config),
        &peer_addresses(config),
        JOIN_TIMEOUT,
    )
    .then(|| probe(config, JOIN_TIMEOUT))?
}

/// Replaces the ID derived from the flags with the ID of `listed`.
pub(super) fn adopt(config: &mut Config, listed: &Member) {
    let (derived, Member { id, address, .. }) = (config.id, listed);
    if derived == *id {
        return;
    }
    tracing::info!("using member ID {id}, which the cluster lists at {address}");
    let members = &mut config.initial_members;
    members.retain(|member| member.id != *id);
    for own in members.iter_mut().filter(|member| member.id == derived) {
        own.id = *id;
        own.peer_address.clone_from(address);
    }
    config.id = *id;
    // A member file, if there is one, describes the previous member at this address.
    config.is_initialized = false;
}

/// Keeps probing while the replica's log is empty, because its peers may have been down at startup.
#[derive(Default)]
pub(super) struct IdWatcher(Option<JoinHandle<Option<Member>>>);

impl IdWatcher {
    /// Starts a thread that stops the replica if a cluster lists another ID at its address.
    pub(super) fn start<M: RawStateMachine>(
        &mut self,
        config: &Config,
        replica: &Replica<M>,
    ) -> Result<(), ServeError> {
        if replica.status().last_index > 0 || !config.healing.enabled {
            return Ok(());
        }
        let (config, replica) = (config.clone(), replica.clone());
        let thread = thread::Builder::new().name("member-id".into());
        let spawned = thread.spawn(move || stop_if_misidentified(&config, &replica));
        self.0 = Some(spawned.map_err(|source| ServeError::System {
            action: "start the runtime",
            source,
        })?);
        Ok(())
    }

    /// Returns the entry to restart with, if the watcher has stopped the replica. The replica's
    /// empty log is then discarded, because it records the wrong ID.
    pub(super) fn finish(self, config: &Config) -> Option<Member> {
        let listed = self.0?.join().expect("watcher thread should not panic")?;
        let error = match discard_empty_log(&log_dir(&config.data_dir)) {
            Ok(true) => return Some(listed),
            Ok(false) => "its log is no longer empty".into(),
            Err(error) => error.to_string(),
        };
        tracing::error!("cannot restart as member {}: {error}", listed.id);
        None
    }
}

fn stop_if_misidentified<M: RawStateMachine>(
    config: &Config,
    replica: &Replica<M>,
) -> Option<Member> {
    let is_unused = || {
        let status = replica.status();
        status.last_index == 0 && status.leader.is_none() && status.stopped.is_none()
    };
    while is_unused() {
        let listed = probe(config, SLOW_PROBE);
        if let Some(listed) = listed.filter(|listed| listed.id != config.id && is_unused()) {
            return replica.stop().wait().ok().map(|()| listed);
        }
        thread::sleep(PROBE_INTERVAL);
    }
    None
}

/// Returns the member that a cluster with a leader lists at this member's address. An entry with
/// the configured ID takes precedence.
fn probe(config: &Config, timeout: Duration) -> Option<Member> {
    let replies = peers::client(config).status(&peer_addresses(config), timeout);
    let address = match &config.moved_to {
        Some(address) => address,
        None => authority("--initial-advertise-peer-urls", &config.peer_url).ok()?,
    };
    let is_here = |member: &&Member| is_same_endpoint(&member.address, address);
    let with_leader = replies.iter().filter(|peer| peer.has_leader);
    let listed = with_leader.filter_map(|peer| Some((peer, peer.members.iter().find(is_here)?)));
    let (ours, foreign): (Vec<_>, Vec<_>) =
        listed.partition(|(peer, member)| may_take(config, peer, member, &replies));
    if config.healing.enabled && ours.is_empty() && !foreign.is_empty() {
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            tracing::warn!(
                "a running cluster lists a member at {address}, but has a different \
             --initial-cluster-token; to rejoin that cluster, use its token"
            );
        });
    }
    let members = ours.into_iter().map(|(_, member)| member);
    members.max_by_key(|member| member.id == config.id).cloned()
}

/// Returns whether this member may take the ID of `listed`, which `peer` has reported. A joining
/// member needs no token, but replaces an earlier data directory only if it has no other token.
fn may_take(
    config: &Config,
    peer: &RemoteStatus,
    listed: &Member,
    replies: &[RemoteStatus],
) -> bool {
    let is_expected = config.joins && listed.directory_id.is_none();
    let needs_no_token = config.joins && config.token == DEFAULT_TOKEN;
    // A member that is still joining has no token to compare.
    let members = replies.iter().filter(|it| it.cluster == peer.cluster);
    let matches = Vec::from_iter(members.filter_map(|it| it.has_token(&config.token)));
    let has_token = matches.is_empty() || matches.contains(&true);
    is_expected || config.healing.enabled && (has_token || needs_no_token)
}

fn peer_addresses(config: &Config) -> Vec<String> {
    let members = config.initial_members.iter();
    let others = members.filter(|member| member.id != config.id);
    let others = others.map(|member| &member.peer_address);
    config.join_at.iter().chain(others).cloned().collect()
}
