//! The limits on pending requests and incoming messages, and the release of their capacity.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use littleraft_core::message::{AppendEntries, Body, Content, InstallSnapshot};
use littleraft_core::{Change, Entry, Message, SnapshotMeta};

use super::fixture::{
    Cluster, Node, REQUEST_TIMEOUT, SECOND, command, empty_append, heartbeat, id, outcome,
};
use crate::Pending;
use crate::error::Unavailable;

/// The number of small items that fit into a standard limit.
const CAPACITY: usize = 1 << 16;

#[test]
fn reads_beyond_the_limit_are_rejected() {
    let mut node = <Node>::scripted(60 * SECOND);
    let reads: Vec<_> = (0..CAPACITY).map(|_| node.replica.read(|_| ())).collect();
    node.run();
    assert_eq!(outcome(node.replica.read(|_| ())), Err(Unavailable::Busy.into()));
    drop(node.replica.stop());
    node.run();
    for read in reads {
        assert_eq!(outcome(read), Err(Unavailable::Stopped.into()));
    }
}

/// Leader queries are also limited by size, because large ones could exhaust memory.
#[test]
fn leader_queries_beyond_the_byte_limit_are_rejected() {
    let mut node = <Node>::scripted(60 * SECOND);
    let payload = Bytes::from(vec![0; 15 << 10]);
    let query = |node: &Node| node.replica.query_leader(payload.clone());
    let queries: Vec<_> = (0..4096).map(|_| query(&node)).collect();
    node.run();
    assert!(!queries.iter().any(Pending::is_ready));
    assert_eq!(outcome(query(&node)), Err(Unavailable::Busy.into()));
    node.advance(REQUEST_TIMEOUT);
    assert!(queries.iter().all(Pending::is_ready));
    assert!(!query(&node).is_ready());
}

#[test]
fn piled_up_reads_do_not_block_a_leadership_transfer() {
    let (mut cluster, leader, follower) = Cluster::start();
    let replica = &cluster.nodes[leader].replica;
    // The replica is not running, so a read is only ready if it has exceeded the limit.
    assert!((0..=CAPACITY).any(|_| replica.read(|_| ()).is_ready()));
    assert!((0..=CAPACITY).any(|_| replica.read_stale(|_| ()).is_ready()));
    let transfer = replica.transfer_leadership(Some(id(follower)));
    assert_eq!(cluster.wait(transfer), Ok(id(follower)));
}

#[test]
fn corruption_reports_beyond_the_limit_are_dropped() {
    let mut node = <Node>::scripted(60 * SECOND);
    let checks = Arc::new(AtomicUsize::new(0));
    let report = |node: &Node| {
        let checks = checks.clone();
        node.replica.report_corruption(move |_| {
            checks.fetch_add(1, Ordering::Relaxed);
            Ok(())
        });
    };
    for _ in 0..=CAPACITY {
        report(&node);
    }
    node.run();
    assert_eq!(checks.swap(0, Ordering::Relaxed), CAPACITY);
    report(&node);
    node.run();
    assert_eq!(checks.load(Ordering::Relaxed), 1);
}

/// Returns the number of requests that a follower accepts after earlier ones have completed, or
/// have timed out with and without a leader. `submit` makes the earlier requests.
fn remaining_capacity<P, T, E>(
    submit: impl Fn(&Node) -> P,
    request: impl Fn(&Node) -> Pending<T, E>,
) -> usize {
    let (mut cluster, _, follower) = <Cluster>::start_with(3, |settings| {
        settings.config.timeout = SECOND;
        settings.config.uncommitted_bytes = 4_000;
    });
    let mut held = Vec::new();
    for is_isolated in [false, true, true] {
        if is_isolated {
            cluster.isolate(follower);
        }
        held.push(submit(&cluster.nodes[follower]));
        drop(submit(&cluster.nodes[follower]));
        cluster.advance(3 * SECOND / 2);
    }
    // The replica is not running, so a request is only ready if it has exceeded the limit.
    let requests = (0..=CAPACITY).map(|_| request(&cluster.nodes[follower]));
    requests.take_while(|pending| !pending.is_ready()).collect::<Vec<_>>().len()
}

#[test]
fn finished_commands_release_their_capacity() {
    let submit = |node: &Node| (node.propose("x"), node.replica.register_session());
    // Each command counts as 257 bytes.
    assert_eq!(remaining_capacity(submit, |node| node.propose("")), 4_000_usize.div_ceil(257));
}

#[test]
fn finished_reads_release_their_capacity() {
    let read = |node: &Node| node.replica.read(|_| ());
    let submit = |node: &Node| {
        let unreachable = node.replica.read_at_least(u64::MAX, |_| ());
        (read(node), unreachable, node.replica.query_leader("query"))
    };
    assert_eq!(remaining_capacity(submit, read), CAPACITY);
}

#[test]
fn finished_procedures_release_their_capacity() {
    let change = |node: &Node, member| {
        let change = Change::SetMetadata(id(member), "metadata".into());
        node.change_with([change], |change| change.timeout = SECOND)
    };
    // The second change is rejected, because it names no member.
    let submit = |node: &Node| [change(node, 0), change(node, 9)];
    assert_eq!(remaining_capacity(submit, |node| change(node, 0)), CAPACITY);
}

/// A watch needs room both among the watches and in the applier's queue.
#[test]
fn finished_watches_and_local_requests_release_their_capacity() {
    let watch = |node: &Node| node.replica.read_when(|_| None::<()>);
    let submit = |node: &Node| {
        drop(watch(node));
        let replica = &node.replica;
        replica.report_corruption(|_| Ok(()));
        let reads = (replica.read_when(|_| Some(())), replica.read_stale(|_| ()));
        (reads, replica.take_snapshot(), replica.export_snapshot())
    };
    assert_eq!(remaining_capacity(submit, watch), CAPACITY);
}

/// Together, the queries exceed the leader's limit of 64 MiB.
#[test]
fn answered_leader_queries_release_their_capacity() {
    let (mut cluster, leader, follower) = Cluster::start();
    let payload = Bytes::from(vec![0; 16 << 10]);
    for _ in 0..5 {
        let replica = &cluster.nodes[follower].replica;
        let queries: Vec<_> = (0..1024).map(|_| replica.query_leader(payload.clone())).collect();
        assert!(queries.into_iter().all(|query| cluster.wait(query).is_ok()));
    }
    assert_eq!(cluster.leader(), leader);
}

#[test]
fn incoming_messages_are_limited_in_bytes_until_they_are_processed() {
    let bodies: [fn(Bytes) -> Body; 3] = [
        |payload| Body::Query(1, payload),
        |payload| {
            let entry = Entry { payload, ..command(1, "") };
            Body::AppendEntries(AppendEntries { entries: [entry].into(), ..empty_append() })
        },
        |data| {
            let (base, content) = (SnapshotMeta::default(), Content::Streamed(1));
            let chunk = InstallSnapshot { rpc_id: 0, base, content, offset: 0, data, done: false };
            Body::InstallSnapshot(chunk.into())
        },
    ];
    let mut node = <Node>::scripted(60 * SECOND);
    let mebibyte: Arc<[u8]> = vec![0; 1 << 20].into();
    for body in bodies {
        for _ in 0..100 {
            let body = body(Bytes::from_owner(mebibyte.clone()));
            // The replica discards a message from another cluster when it processes it.
            node.replica.inbox().deliver(Message { cluster: 2, body, ..heartbeat() }.into());
        }
        assert_eq!(Arc::strong_count(&mebibyte) - 1, 64);
        node.run();
    }
}
