//! Publishes this member's name, client URLs and token verification key through the log, like
//! etcd's member attributes. Also logs warnings while the member has no leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use littleraft::membership::Member;

use crate::api::Api;
use crate::command::MemberAttributes;
use crate::command::command::Kind;

/// The interval between checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the member may be without a leader before a warning is logged. An election finishes
/// sooner than this, even with split votes.
const LEADERLESS_WARNING_DELAY: Duration = Duration::from_secs(5);
/// The interval between warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Publishes this member's attributes whenever they are missing from the store. Runs until the
/// replica stops, because the cluster discards the attributes if the member is added again under
/// the same ID.
pub async fn announce(api: Arc<Api>) {
    let mut warn_at = Instant::now();
    let mut lost_at = Instant::now();
    let mut has_published = false;
    loop {
        let status = api.node.status();
        let own = api.own_attributes();
        if status.stopped.is_some() {
            return;
        }
        if status.leader.is_none() {
            if Instant::now() >= warn_at.max(lost_at + LEADERLESS_WARNING_DELAY) {
                warn_at = Instant::now() + WARNING_INTERVAL;
                warn_no_leader(&status.membership.members);
            }
        } else if api.node.catch_up().await.is_ok() {
            lost_at = Instant::now();
            for attributes in missing_attributes(&api, &own, &status.membership.members) {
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
    let witnesses = members.iter().filter(|member| member.is_witness);
    let unnamed = witnesses.filter(|member| !stored.contains_key(&member.id.0));
    let unnamed = unnamed.filter_map(|member| api.initial_attributes.get(&member.id.0));
    own.into_iter().chain(unnamed).cloned().collect()
}

fn warn_no_leader(members: &[Member]) {
    let addresses: Vec<_> = members.iter().map(|member| member.address.as_str()).collect();
    tracing::warn!(
        "there is no leader; a majority of the members must be running and able to reach each \
         other at {}",
        addresses.join(", ")
    );
}
