//! Publishes a replica's name, its client URLs, and the key that checks its tokens. They go through the log, as etcd's member
//! attributes do. A replica that isn't a member yet logs what it waits for.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use little_raft::cluster::Member;

use crate::api::Api;
use crate::command::MemberAttributes;
use crate::command::command::Kind;
use crate::config::Config;
use crate::data_dir;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time from the start to the first warning: the replica needs a moment to hear from its group.
const FIRST_COMPLAINT: Duration = Duration::from_secs(2);
/// Time without a leader before a warning. An election takes less, even with split votes.
const LEADERLESS: Duration = Duration::from_secs(5);
/// Time between two warnings.
const COMPLAINT_INTERVAL: Duration = Duration::from_secs(30);
/// A member doesn't know that it is one before it has the leader's snapshot.
const ARRIVING: &str =
    "this member waits for the data that the leader sends it, and takes part once it has them";

/// Publishes this replica's attributes whenever the store lacks them, for as long as the replica runs. The group
/// forgets them when a member is added under the same id.
pub async fn announce(api: Arc<Api>, peer_url: String, listens: Vec<SocketAddr>) {
    let mut complain_at = Instant::now() + FIRST_COMPLAINT;
    let mut lost_at = Instant::now();
    let (mut has_heard_leader, mut has_published) = (false, false);
    loop {
        let is_member = |id| id == api.id;
        let (status, own) = (api.node.status(), api.own_attributes());
        if status.stopped.is_some() {
            return;
        }
        if !status.members.iter().any(|member| is_member(member.id)) {
            // Only a member hears from a leader, and gets a term by that. On a slow link it may lose that leader now and then.
            if status.term > 0 && !std::mem::replace(&mut has_heard_leader, true) {
                tracing::info!("{ARRIVING}");
            }
            if !has_heard_leader && Instant::now() >= complain_at {
                complain_at += COMPLAINT_INTERVAL;
                complain(&own.name, &peer_url, &listens);
            }
        } else if status.leader.is_none() {
            if Instant::now() >= complain_at.max(lost_at + LEADERLESS) {
                complain_at = Instant::now() + COMPLAINT_INTERVAL;
                complain_of_silence(&status.members);
            }
        } else if api.node.catch_up().await.is_ok() {
            lost_at = Instant::now();
            for attributes in missing_attributes(&api, &own, &status.members) {
                // A failed proposal is repeated later. Publishing twice does no harm.
                if let Err(status) = api.node.propose(Kind::Attributes(attributes)).await {
                    tracing::debug!(%status, "name and client URLs are not published yet");
                }
            }
            if !has_published && api.reader.attributes().get(&own.id) == Some(&own) {
                has_published = true;
                tracing::info!("the cluster has this member's name and client URLs");
            }
        }
        api.node.changed_or(INTERVAL).await;
    }
}

/// Returns the attributes that the store lacks: those of this replica, and the names of witnesses. A witness can't
/// publish its own name, so the members that bootstrapped the group with it do.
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

fn complain(name: &str, peer_url: &str, listens: &[SocketAddr]) {
    let listens: Vec<_> = listens.iter().map(SocketAddr::to_string).collect();
    tracing::warn!(
        "this replica is no member of the cluster yet, and waits: add it with `little-raft member add {name} \
         --peer-urls={peer_url}`; if it was added, the members look for it at the peer URL given there, and it listens on \
         {}",
        listens.join(" and ")
    );
}

fn complain_of_silence(members: &[Member]) {
    let addresses: Vec<_> = members.iter().map(|member| member.address.as_str()).collect();
    tracing::warn!(
        "there is no leader: a majority of the members must run and reach each other, at {}",
        addresses.join(", ")
    );
}

/// Notes the names that the flags give to members. Only `play` needs them, so a full disk doesn't end the start.
pub(super) fn note_names(config: &Config) {
    let others = config.initial_members.iter().map(|member| (member.id, &*member.name));
    let names = others.chain([(config.id, &*config.name)]);
    if let Err(error) = data_dir::note_names(&config.data_dir, names) {
        tracing::warn!(%error, "can't note the names of the members: `play` may show their ids");
    }
}
