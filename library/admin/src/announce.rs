//! Publishes a replica's ports in its member metadata, as in `admin=7100 client=8080`.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft::Replica;
use littleraft::membership::{Member, MemberChange};
use littleraft::raw::RawStateMachine;
use tokio::time::sleep;

use crate::ready::read_barrier;

/// The backoff between attempts to announce a port.
const BACKOFF: Duration = Duration::from_millis(100);

/// Records a port of this replica under `name` in its [metadata](Member::metadata), and retries
/// until that is committed or the replica has stopped. Metadata that is not a list of such ports
/// belongs to the application, and is left unchanged.
pub async fn announce_port<M: RawStateMachine>(replica: Replica<M>, name: &str, port: u16) {
    announce_port_of(|| Some(replica.clone()), name, port).await;
}

/// Like [`announce_port`], but does not keep the replica running while it waits.
pub(crate) async fn announce_port_of<M: RawStateMachine>(
    replica: impl Fn() -> Option<Replica<M>>,
    name: &str,
    port: u16,
) {
    while try_announce(&replica, name, port).await.is_none() {
        sleep(BACKOFF).await;
    }
}

/// Returns `None` if another attempt is needed.
async fn try_announce<M: RawStateMachine>(
    replica: impl Fn() -> Option<Replica<M>>,
    name: &str,
    port: u16,
) -> Option<()> {
    // The barrier ensures that the membership is current. A witness cannot read, so it relies on
    // the version check below.
    let barrier = read_barrier(&replica()?);
    if barrier.await.is_err() {
        let has_stopped = replica()?.status().stopped.is_some();
        return has_stopped.then_some(());
    }
    let status = replica()?.status();
    let own = status.members.iter().find(|own| own.id == status.id)?;
    let Some(mut ports) = parse_ports(own) else {
        tracing::warn!("cannot announce the {name} port, because the member has other metadata");
        return Some(());
    };
    if ports.insert(name, port) == Some(port) {
        return Some(());
    }
    let pairs: Vec<String> = ports
        .iter()
        .map(|(name, port)| format!("{name}={port}"))
        .collect();
    // The version prevents this change from overwriting a concurrent one.
    let change = MemberChange::new().set_metadata(own.id, pairs.join(" "));
    let changed = replica()?.change_members(change.if_version(status.members_version));
    changed.await.ok().map(drop)
}

/// Combines the host of a member's peer address with the port that it has announced as `name`.
pub fn announced_address(member: &Member, name: &str) -> Option<String> {
    let port = *parse_ports(member)?.get(name)?;
    Some(format!("{}:{port}", member.address.rsplit_once(':')?.0))
}

/// Returns `None` if the metadata has another format.
fn parse_ports(member: &Member) -> Option<BTreeMap<&str, u16>> {
    let pairs = member.metadata.split_whitespace();
    let ports = pairs.map(|pair| {
        let (name, port) = pair.split_once('=')?;
        Some((name, port.parse().ok()?))
    });
    ports.collect()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use littleraft::disk::MemoryDisk;
    use littleraft::transport::MemoryCluster;

    use super::announce_port_of;

    include!("../doc/counter.rs");

    #[tokio::test]
    async fn waiting_announcement_holds_no_handle() {
        let builder = Replica::builder(1).members([(1, "one"), (2, "two")]);
        let builder = builder.disk(MemoryDisk::new());
        let builder = builder.cluster(MemoryCluster::new().link(1));
        let weak = builder.weak_replica();
        let replica = builder.start(Counter::default).unwrap();
        let mut announce = pin!(announce_port_of(|| weak.upgrade(), "admin", 1));
        assert_eq!(announce.as_mut().now_or_never(), None);
        drop(replica);
        assert!(weak.upgrade().is_none());
    }
}
