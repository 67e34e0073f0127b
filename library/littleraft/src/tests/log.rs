//! A follower whose disk has no room for another segment of 64 KiB.

use std::time::Duration;

use littleraft_core::message::{AppendOutcome, Body};
use littleraft_core::{Index, LogId, RpcId};

use super::fixture::{Node, SECOND, Store, command, empty_append, heartbeat};
use crate::runtime::host::TaskKind;
use crate::status::event::detail::Detail;

const RETRY: Duration = Duration::from_millis(200);

fn with_full_disk() -> Node<Store> {
    let mut node = Node::scripted(60 * SECOND);
    node.deliver(heartbeat());
    node.disk.set_full(true);
    node
}

fn append(node: &mut Node<Store>, index: u64, bytes: usize) {
    let mut append = empty_append();
    append.header.rpc_id = RpcId(index);
    append.prev_log = LogId::new(index - 1, u64::from(index > 1));
    append.entries = [command(index, vec![0; bytes])].into();
    node.receive(Body::AppendEntries(append));
}

/// Returns the durable index, and the highest index that was acknowledged since the last call.
fn progress(node: &Node<Store>) -> (u64, u64) {
    let mut acknowledged = 0;
    for body in node.take_sent() {
        if let Body::AppendEntriesReply(reply) = body
            && let AppendOutcome::Matched(Index(index)) = reply.outcome
        {
            acknowledged = acknowledged.max(index);
        }
    }
    (node.status().durable, acknowledged)
}

#[test]
fn burst_is_written_in_parts_and_acknowledged_after_the_last() {
    let mut node = with_full_disk();
    node.tasks.hold(TaskKind::Log);
    for index in 1..=4 {
        append(&mut node, index, 20_000);
    }
    node.tasks.release(TaskKind::Log);
    node.run();
    let (durable, acknowledged) = progress(&node);
    assert_eq!(durable, 2);
    assert!(acknowledged <= durable);
    node.disk.set_full(false);
    node.advance(RETRY);
    assert_eq!(progress(&node), (4, 4));
}

/// Unlike a failed write, one that lacked space leaves nothing on disk, so it is safe to retry.
#[test]
fn writes_to_a_full_disk_are_retried_in_order() {
    let mut node = with_full_disk();
    for (index, bytes) in [(1, 100_000), (2, 1)] {
        append(&mut node, index, bytes);
        node.advance(RETRY);
        assert_eq!(progress(&node), (0, 0));
    }
    node.disk.set_full(false);
    for index in [3, 4] {
        append(&mut node, index, 1);
        assert_eq!(progress(&node), (index, index));
    }
    assert_eq!(node.count_events(|event| matches!(event.detail(), Some(Detail::DiskFree))), 1);
    node.tasks.crash();
    let entries = node.disk.open_storage(heartbeat().to).restored.tail;
    assert!(entries.iter().map(|entry| entry.position.index).eq(1..=4));
}
