//! How a member enters its cluster. The protocol is in the library's `join` directory.
//!
//! | flags and data | library mode |
//! |---|---|
//! | an initialized directory | `join`, which never bootstraps and adds no member that has data |
//! | `--initial-cluster-state new` | `members` |
//! | `--initial-cluster-state existing` | `idle`, which waits for `member add` |
//! | `--join` | `join` |
//!
//! The flags yield an ID that is derived from the peer URL. The cluster may list another ID at that
//! address, for example after a `member update`. The leader's rejection then names that ID, and the
//! member starts again with it.

use littleraft::config::Config as ReplicaConfig;
use littleraft::error::{JoinErrorKind, StartError};
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::{Builder, Replica};
use littleraft_input::quote;
use tokio::sync::watch;

use super::request_timeout;
use super::startup::StartupGuard;
use crate::config::{
    Config, DEFAULT_TOKEN, authority, is_same_endpoint, next_replica_id, replica_id,
};
use crate::node::wait_for_status;

/// Sets the addresses and the way in which the replica finds its cluster, and passes `settings` to
/// the builder once they have the token and the witnesses.
pub(super) fn configure<M: RawStateMachine>(
    config: &Config,
    mut settings: ReplicaConfig,
    builder: Builder<M>,
) -> Builder<M> {
    let all = config.initial_members.iter();
    let members = all.clone().map(|member| (member.id, &member.peer_address));
    let others = all.clone().filter(|member| member.id != config.id);
    let join_at = match &config.join_at {
        Some(address) => Some(vec![address]),
        None if config.is_initialized || config.is_listed => {
            Some(others.map(|member| &member.peer_address).collect())
        }
        None => None,
    };
    let witnesses = all.filter(|member| member.is_witness);
    settings.witnesses = witnesses.map(|member| member.id).collect();
    // Joining needs no token, so omit the default token, which may differ from the cluster's. Keep
    // it if the flags describe a new cluster, so that the volumes of another cluster are rejected.
    let describes_cluster = !config.joins && config.initial_members.len() > 1;
    if join_at.is_none() || describes_cluster || config.token != DEFAULT_TOKEN {
        settings.token.clone_from(&config.token);
    }
    let builder = builder.address(&config.peer_address).config(settings);
    match join_at {
        // A member that is alone records the URL with which it would bootstrap after a disk loss.
        Some(addresses) if config.is_initialized => {
            let initial = authority("--initial-advertise-peer-urls", &config.peer_url);
            builder.members([(config.id, initial.unwrap_or(&config.peer_address))]).join(addresses)
        }
        Some(addresses) => builder.join(addresses),
        None if config.joins => builder.members(members).idle(&config.peer_address),
        None => builder.members(members),
    }
}

/// Waits until the replica has started. Stops it and returns `false` if a shutdown signal arrives
/// first. Waiting clients are rejected after the request timeout.
///
/// # Errors
///
/// Returns the replica's error, which is `NotAccepted` if [`corrected`] may resolve it.
pub(super) async fn wait<M: RawStateMachine>(
    config: &Config,
    replica: &Replica<M>,
    startup: &StartupGuard,
    mut stopping: watch::Receiver<bool>,
) -> Result<bool, StartError> {
    let reject_clients = async {
        tokio::time::sleep(request_timeout(config)).await;
        startup.reject_clients();
        std::future::pending().await
    };
    let outcome = tokio::select! {
        biased;
        started = replica.started() => return started.map(|()| true),
        _ = stopping.wait_for(|stop| *stop) => Ok(false),
        error = report_until_rejected(config, replica, startup) => Err(error),
        never = reject_clients => never,
    };
    replica.stop().await.map_err(StartError::Stopped)?;
    outcome
}

/// Reports why the replica is waiting, until a rejection shows that waiting is futile.
async fn report_until_rejected<M: RawStateMachine>(
    config: &Config,
    replica: &Replica<M>,
    startup: &StartupGuard,
) -> StartError {
    let mut last = None;
    let mut logged = None;
    loop {
        let status =
            wait_for_status(replica, |status| status.joining != last || status.stopped.is_some())
                .await;
        if status.stopped.is_some() {
            // The caller gets the error from `Replica::started`.
            return std::future::pending().await;
        }
        last = status.joining;
        let Some(error) = &last else { continue };
        let kind = error.kind();
        if kind == JoinErrorKind::OtherRole || corrected(config, &kind).is_some() {
            return StartError::NotAccepted(error.clone());
        }
        let hint = hint(config, &kind);
        startup.report_wait(hint.clone().unwrap_or_else(|| error.to_string()));
        if let Some(hint) = hint.filter(|hint| logged.as_ref() != Some(hint)) {
            tracing::info!("{hint}");
            logged = Some(hint);
        }
    }
}

/// Describes a wait in terms of the server's flags and commands. The library logs its own reason.
fn hint(config: &Config, kind: &JoinErrorKind) -> Option<String> {
    let (name, peer_url) = (quote(&config.name), quote(&config.peer_url));
    match kind {
        JoinErrorKind::MissingMembers(missing) => Some(format!(
            "a new cluster needs all initial members; waiting for {}",
            entries(config, missing)?
        )),
        JoinErrorKind::IncompleteRestore(missing) => Some(format!(
            "a restored cluster needs all initial members; waiting for {}; if a host is lost, \
             restore again into an empty --data-dir, with an --initial-cluster that omits it",
            entries(config, missing)?
        )),
        JoinErrorKind::NotListed | JoinErrorKind::OtherAddress(_) => Some(format!(
            "the cluster does not list this member; if it is new, run `little-raft member add \
             {name} --peer-urls={peer_url}`; if it has moved, run `little-raft member update`; \
             the URL must be spelled as in `member list`"
        )),
        JoinErrorKind::OtherToken => Some(
            "a running cluster lists this member, but has a different \
             --initial-cluster-token; to rejoin that cluster, use its token"
                .into(),
        ),
        _ => None,
    }
}

/// Returns the entries of `--initial-cluster` for `ids`, or `None` if one is not listed, because a
/// restored member may be started without that flag.
fn entries(config: &Config, ids: &[ReplicaId]) -> Option<String> {
    let entries: Vec<_> = config
        .initial_members
        .iter()
        .filter(|member| ids.contains(&member.id))
        .map(|member| format!("{}={}", member.name, member.peer_url))
        .collect();
    (entries.len() == ids.len()).then(|| entries.join(","))
}

/// Returns the configuration with which an empty member starts again after a rejection, if any.
pub(super) fn corrected(config: &Config, reason: &JoinErrorKind) -> Option<Config> {
    if config.is_initialized {
        return None;
    }
    let mut next = config.clone();
    match reason {
        JoinErrorKind::OtherId(id) => set_id(&mut next, *id),
        JoinErrorKind::OtherAddress(listed) if is_same_endpoint(listed, &config.peer_address) => {
            next.peer_address.clone_from(listed);
        }
        // The ID belongs to a member that has moved away from this address. If this member has
        // moved itself, it needs `member update` instead.
        JoinErrorKind::OtherAddress(_) if config.join_at.is_some() && !has_moved(config) => {
            set_id(&mut next, next_replica_id(config.id));
        }
        // As in etcd, `existing` needs no token, but only `join` can omit it. This rejection
        // shows that the member is listed, so `join` adds it only if it is removed in the meantime.
        JoinErrorKind::OtherToken
            if config.joins && config.join_at.is_none() && !config.is_listed =>
        {
            next.is_listed = true;
        }
        _ => return None,
    }
    // The cluster exists, so this member does not propose to bootstrap one.
    next.joins = true;
    Some(next)
}

/// Returns whether `--advertise-peer-url` differs from the URL that the ID is derived from.
fn has_moved(config: &Config) -> bool {
    replica_id(&config.peer_url) != replica_id(&config.peer_address)
}

/// Changes the member's ID. If another initial member has that ID, the two IDs are swapped, so that
/// the other member's address stays in the list.
fn set_id(config: &mut Config, id: ReplicaId) {
    for member in &mut config.initial_members {
        if member.id == config.id {
            member.id = id;
        } else if member.id == id {
            member.id = config.id;
        }
    }
    config.id = id;
}
