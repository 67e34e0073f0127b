//! Publishes a replica's admin port in the membership.

use std::time::Duration;

use littleraft::Replica;
use littleraft::membership::{Member, MemberChange};
use littleraft::raw::RawStateMachine;
use littleraft_dashboard::diagnosis::read_barrier;
use tokio::time::sleep;

/// The backoff between attempts to announce a port.
const BACKOFF: Duration = Duration::from_millis(100);

/// Records the [admin port](Member::admin_port) of this replica, and retries until that is
/// committed or the replica has stopped. It does not keep the replica running while it waits.
pub(crate) async fn announce_port<M: RawStateMachine>(
    replica: impl Fn() -> Option<Replica<M>>,
    port: u16,
) {
    while try_announce(&replica, port).await.is_none() {
        sleep(BACKOFF).await;
    }
}

/// Returns `None` if another attempt is needed.
async fn try_announce<M: RawStateMachine>(
    replica: impl Fn() -> Option<Replica<M>>,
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
    let own = status.membership.member(status.id)?;
    if own.admin_port == Some(port) {
        return Some(());
    }
    // The version prevents this change from overwriting a concurrent one.
    let change = MemberChange::new().set_admin_port(own.id, port);
    let changed = replica()?.change_members(change.if_version(status.membership.version));
    changed.await.ok().map(drop)
}

/// Combines the host of a member's peer address with the admin port that it has announced.
pub(crate) fn announced_address(member: &Member) -> Option<String> {
    with_port(&member.address, member.admin_port?)
}

/// Replaces the port of a `host:port`.
pub(crate) fn with_port(address: &str, port: u16) -> Option<String> {
    Some(format!("{}:{port}", address.rsplit_once(':')?.0))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use littleraft::disk::MemoryDisk;
    use littleraft::transport::MemoryCluster;

    use super::{announce_port, announced_address};

    include!("../doc/counter.rs");

    #[tokio::test]
    async fn announcement_replaces_an_earlier_port() {
        let builder = Replica::builder(1).members([(1, "localhost:7001")]);
        let builder = builder.disk(MemoryDisk::new());
        let builder = builder.cluster(MemoryCluster::new().link(1));
        let replica = builder.start(Counter::default).unwrap();
        let announce = async |port| {
            announce_port(|| Some(replica.clone()), port).await;
            replica.status().membership.members[0].clone()
        };
        for port in [8080, 8081] {
            let address = announced_address(&announce(port).await);
            assert_eq!(address, Some(format!("localhost:{port}")));
        }
    }

    #[tokio::test]
    async fn waiting_announcement_holds_no_handle() {
        let builder = Replica::builder(1).members([(1, "one"), (2, "two")]);
        let builder = builder.disk(MemoryDisk::new());
        let builder = builder.cluster(MemoryCluster::new().link(1));
        let weak = builder.weak_replica();
        let replica = builder.start(Counter::default).unwrap();
        let mut announce = pin!(announce_port(|| weak.upgrade(), 1));
        assert_eq!(announce.as_mut().now_or_never(), None);
        drop(replica);
        assert!(weak.upgrade().is_none());
    }
}
