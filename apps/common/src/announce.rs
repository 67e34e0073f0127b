//! Publishes a replica's ports in its member metadata, as in `admin=7100 client=8080`.

use std::time::Duration;

use littleraft::Replica;
use littleraft::membership::{Member, MemberChange};
use littleraft::raw::RawStateMachine;
use tokio::time::sleep;

/// The backoff between attempts to announce a port.
const BACKOFF: Duration = Duration::from_millis(100);

/// Announces a port of this replica under `name`, and retries until that is committed.
pub async fn announce_port<M: RawStateMachine>(replica: Replica<M>, name: &str, port: u16) {
    while try_announce(&replica, name, port).await.is_none() {
        sleep(BACKOFF).await;
    }
}

async fn try_announce<M: RawStateMachine>(
    replica: &Replica<M>,
    name: &str,
    port: u16,
) -> Option<()> {
    // The barrier ensures that the membership is current.
    replica.read(|_| ()).await.ok()?;
    let status = replica.status();
    let own = status
        .members
        .iter()
        .find(|member| member.id == status.id)?;
    if ports(own).any(|announced| announced == (name, port)) {
        return Some(());
    }
    let others = ports(own).filter(|(other, _)| *other != name);
    let all = others.chain([(name, port)]);
    let metadata = Vec::from_iter(all.map(|(name, port)| format!("{name}={port}"))).join(" ");
    // The version prevents this change from overwriting a concurrent announcement.
    let change = MemberChange::new().set_metadata(own.id, metadata);
    let changed = replica.change_members(change.if_version(status.members_version));
    changed.await.ok().map(drop)
}

/// Combines the host of a member's peer address with the port that it has announced as `name`.
pub fn announced_address(member: &Member, name: &str) -> Option<String> {
    let (_, port) = ports(member).find(|(other, _)| *other == name)?;
    Some(format!("{}:{port}", member.address.rsplit_once(':')?.0))
}

fn ports(member: &Member) -> impl Iterator<Item = (&str, u16)> {
    let pairs = member.metadata.split(' ');
    let pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs.filter_map(|(name, port)| Some((name, port.parse().ok()?)))
}
