//! Publishes this member's name, client URLs and token verification key through the log, like
//! etcd's member attributes. Also logs warnings while the member is waiting to join or has no
//! leader.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use littleraft::cluster::Member;

use crate::api::Api;
use crate::command::MemberAttributes;
use crate::command::command::Kind;

/// The interval between checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay before the first warning, which gives the member time to contact the cluster.
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(2);
/// How long the member may be without a leader before a warning is logged. An election finishes
/// sooner than this, even with split votes.
const LEADERLESS: Duration = Duration::from_secs(5);
/// The interval between warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// The message logged while a new member waits for the leader's snapshot, which is its only source
/// of the cluster membership.
const ARRIVING: &str = "waiting for a snapshot from the leader; this member becomes active once the snapshot is \
     installed";

/// Publishes this member's attributes whenever they are missing from the store. Runs until the
/// replica stops, because the cluster discards the attributes if the member is added again under
/// the same ID.
pub async fn announce(api: Arc<Api>, peer_url: String, listens: Vec<SocketAddr>) {
    let mut warn_at = Instant::now() + FIRST_WARNING_DELAY;
    let mut lost_at = Instant::now();
    let (mut has_seen_leader, mut has_published) = (false, false);
    loop {
        let is_member = |id| id == api.id;
        let (status, own) = (api.node.status(), api.own_attributes());
        if status.stopped.is_some() {
            return;
        }
        if !status.members.iter().any(|member| is_member(member.id)) {
            // A nonzero term means that a leader has contacted this replica, so the replica has
            // been added to the cluster. The replica may nevertheless have no leader at this
            // moment, because a slow link can interrupt contact with the leader.
            if status.term > 0 && !std::mem::replace(&mut has_seen_leader, true) {
                tracing::info!("{ARRIVING}");
            }
            if !has_seen_leader && Instant::now() >= warn_at {
                warn_at += WARNING_INTERVAL;
                warn_not_a_member(&own.name, &peer_url, &listens);
            }
        } else if status.leader.is_none() {
            if Instant::now() >= warn_at.max(lost_at + LEADERLESS) {
                warn_at = Instant::now() + WARNING_INTERVAL;
                warn_no_leader(&status.members);
            }
        } else if api.node.catch_up().await.is_ok() {
            lost_at = Instant::now();
            for attributes in missing_attributes(&api, &own, &status.members) {
                // A failed proposal is retried later. Publishing is idempotent.
                if let Err(status) = api.node.propose(Kind::Attributes(attributes)).await {
                    tracing::debug!(%status, "failed to publish name and client URLs; will retry");
                }
            }
            if !has_published && api.reader.attributes().get(&own.id) == Some(&own) {
                has_published = true;
                tracing::info!("published this member's name and client URLs to the cluster");
            }
        }
        api.node.changed_or(INTERVAL).await;
    }
}

/// Returns the attributes that are missing from the store, including both this member's attributes
/// and the names of witnesses. A witness cannot publish its own name, so the other initial members
/// publish it instead.
fn missing_attributes(
    api: &Api,
    own: &MemberAttributes,
    members: &[Member],
) -> Vec<MemberAttributes> {
    let stored = api.reader.attributes();
    let own = (stored.get(&own.id) != Some(own)).then_some(own);
    let witnesses = members.iter().filter(|member| member.witness);
    let unnamed = witnesses.filter(|member| !stored.contains_key(&member.id.0));
    let unnamed = unnamed.filter_map(|member| api.known.get(&member.id.0));
    own.into_iter().chain(unnamed).cloned().collect()
}

fn warn_not_a_member(name: &str, peer_url: &str, listens: &[SocketAddr]) {
    let listens: Vec<_> = listens.iter().map(SocketAddr::to_string).collect();
    tracing::warn!(
        "waiting for the leader to contact this member; if it is new, run `little-raft member add \
         {name} --peer-urls={peer_url}`; otherwise, check that the cluster has a leader, and that \
         the peer URL reaches the listen address {}",
        listens.join(" and ")
    );
}

fn warn_no_leader(members: &[Member]) {
    let addresses: Vec<_> = members
        .iter()
        .map(|member| member.address.as_str())
        .collect();
    tracing::warn!(
        "there is no leader; a majority of the members must be running and able to reach each \
         other at {}",
        addresses.join(", ")
    );
}
