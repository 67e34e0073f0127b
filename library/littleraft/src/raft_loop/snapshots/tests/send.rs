//! A leader sends a snapshot in chunks of four bytes. The tests script the replies, while a real
//! follower answers all other messages.

use std::mem;
use std::time::Duration;

use littleraft_core::Message;
use littleraft_core::message::SnapshotOutcome::{NextOffset, Received, Rejected};
use littleraft_core::message::{
    Body, Content, InstallSnapshot, InstallSnapshotReply, SnapshotOutcome,
};

use crate::runtime::host::TaskKind;
use crate::status::Event;
use crate::tests::fixture::{Cluster, ELECTION_TIMEOUT, Node, SECOND, Settings, TICK, heartbeat};

struct Leader {
    cluster: Cluster,
    node: usize,
    follower: usize,
    /// The last snapshot message, and its `rpc_id`.
    last: Option<InstallSnapshot>,
    rpc_id: u64,
}

impl Leader {
    /// Returns a leader that has probed the follower.
    fn sending() -> Self {
        Self::sending_with(|_| {})
    }

    fn sending_with(adjust: fn(&mut Settings)) -> Self {
        let (mut cluster, node, follower) = <Cluster>::start_with(3, |settings| {
            settings.chunk_bytes = 4;
            adjust(settings);
        });
        cluster.propose(node, "at least six chunks of data").unwrap();
        cluster.restart_after_compaction(follower);
        let mut leader = Self { cluster, node, follower, last: None, rpc_id: 0 };
        assert_eq!(leader.reconnect(), "open file, probe");
        leader
    }

    /// Ends a partition, and waits for the next snapshot message.
    fn reconnect(&mut self) -> String {
        self.cluster.drop_messages(|message| matches!(message.body, Body::InstallSnapshot(_)));
        self.cluster.until(|cluster| !cluster.dropped.is_empty());
        self.run_after(Duration::ZERO)
    }

    /// Partitions the follower, and waits until the leader has lost contact.
    fn disconnect(&mut self) {
        self.cluster.isolate(self.follower);
        self.cluster.until(|cluster| cluster.nodes[self.node].status().followers.len() == 1);
        self.run_after(Duration::ZERO);
    }

    fn node(&mut self) -> &mut Node {
        &mut self.cluster.nodes[self.node]
    }

    /// Advances the clock, and describes the opened snapshots and the messages since the last call.
    fn run_after(&mut self, time: Duration) -> String {
        self.cluster.advance(time);
        let mut actions = Vec::new();
        for (_, message) in self.cluster.dropped.drain(..) {
            if let Body::InstallSnapshot(chunk) = message.body {
                actions.push(if chunk.data.is_empty() && !chunk.done {
                    "probe".into()
                } else {
                    format!("chunk at {}", chunk.offset)
                });
                self.rpc_id = chunk.rpc_id;
                self.last = Some(*chunk);
            }
        }
        for event in mem::take(&mut self.node().events) {
            if let Event::SendingSnapshot { .. } = event {
                let source = self.file_length().map_or("open view", |_| "open file");
                actions.insert(0, source.into());
            }
        }
        actions.join(", ")
    }

    fn file_length(&self) -> Option<u64> {
        match self.last.as_ref()?.content {
            Content::File { length, .. } => Some(length),
            Content::Streamed(_) => None,
        }
    }

    /// Delivers the follower's reply to the last message.
    fn reply(&mut self, outcome: SnapshotOutcome) -> String {
        self.reply_to(self.rpc_id, outcome)
    }

    fn reply_to(&mut self, rpc_id: u64, outcome: SnapshotOutcome) -> String {
        let status = self.node().status();
        let [from, to] = [self.follower, self.node]
            .map(|node| status.stored_membership().members[node].member_id());
        let body = Body::InstallSnapshotReply(InstallSnapshotReply { rpc_id, outcome });
        let process = self.cluster.nodes[self.follower].tasks.host.observed().process;
        self.node().deliver(Message { from, to, process, term: status.term, body, ..heartbeat() });
        self.cluster.transmit();
        self.run_after(Duration::ZERO)
    }
}

#[test]
fn duplicate_replies_are_ignored() {
    let mut leader = Leader::sending();
    let probe = leader.rpc_id;
    assert_eq!(leader.reply(NextOffset(0)), "chunk at 0");
    assert_eq!(leader.reply_to(probe, NextOffset(0)), "", "a duplicate reply should be ignored");
    let first = leader.rpc_id;
    assert_eq!(leader.reply(NextOffset(4)), "chunk at 4");
    assert_eq!(leader.reply_to(first, NextOffset(4)), "");
    assert_eq!(leader.reply(Received), "");
    assert_eq!(leader.reply(Received), "");
}

#[test]
fn late_reply_to_an_earlier_snapshot_is_ignored() {
    let mut leader = Leader::sending();
    let earlier = leader.rpc_id;
    leader.reply(Received);
    assert_eq!(leader.run_after(10 * ELECTION_TIMEOUT), "open file, probe");
    assert_eq!(leader.reply_to(earlier, Received), "");
    assert_eq!(leader.run_after(ELECTION_TIMEOUT), "probe", "the transfer should continue");
}

#[test]
fn lost_chunk_is_resent() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(NextOffset(0)), "chunk at 0");
    assert_eq!(leader.run_after(ELECTION_TIMEOUT - TICK), "");
    assert_eq!(leader.run_after(TICK), "probe");
    // The chunk must still be in memory, because a view cannot be read backwards.
    leader.node().tasks.hold(TaskKind::ReadSnapshot);
    assert_eq!(leader.reply(NextOffset(0)), "chunk at 0");
}

/// On a slow link, resending a chunk would further delay the next chunk.
#[test]
fn slow_link_gets_each_chunk_once() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(NextOffset(0)), "chunk at 0");
    for _ in 0..20 {
        assert_eq!(leader.run_after(ELECTION_TIMEOUT), "probe");
    }
    let first = leader.rpc_id;
    assert_eq!(leader.reply(NextOffset(4)), "chunk at 4");
    for _ in 0..20 {
        assert_eq!(
            leader.reply_to(first, NextOffset(4)),
            "",
            "replies to old probes should be ignored"
        );
    }
}

#[test]
fn snapshot_continues_an_interrupted_one() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(NextOffset(4)), "chunk at 4");
}

#[test]
fn transfer_restarts_if_the_receiver_loses_its_chunks() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(NextOffset(4)), "chunk at 4");
    assert_eq!(leader.reply(NextOffset(0)), "chunk at 0");
    assert_eq!(leader.reply(NextOffset(4)), "chunk at 4");
}

/// When the follower restarts during a transfer, the leader first probes the follower's log again.
#[test]
fn transfer_resumes_after_the_receiver_restarts() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(NextOffset(0)), "chunk at 0");
    leader.disconnect();
    assert_eq!(leader.run_after(5 * ELECTION_TIMEOUT), "");
    leader.cluster.restart(leader.follower);
    assert_eq!(leader.reconnect(), "probe", "the same snapshot should be resumed");
    assert_eq!(leader.reply(NextOffset(4)), "chunk at 4");
}

/// Keeping a view open is expensive for the state machine.
#[test]
fn snapshot_without_replies_is_given_up() {
    let mut leader = Leader::sending();
    leader.disconnect();
    for (time, is_open) in [(59 * SECOND, true), (SECOND, false)] {
        assert_eq!(leader.run_after(time), "");
        assert_eq!(leader.node().tasks.kinds().contains(&TaskKind::ReadSnapshot), is_open);
    }
    assert_eq!(leader.reconnect(), "open file, probe");
}

#[test]
fn rejected_snapshot_is_retried_after_a_growing_backoff() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Rejected), "");
    for backoff in [10, 20, 40] {
        assert_eq!(leader.run_after(backoff * ELECTION_TIMEOUT - TICK), "");
        assert_eq!(leader.run_after(TICK), "open view, probe");
        assert_eq!(leader.reply(Rejected), "");
    }
}

/// The follower must first reset its log, and its report may be delayed.
#[test]
fn follower_has_time_to_report_a_received_snapshot() {
    let mut leader = Leader::sending();
    leader.reply(Received);
    assert_eq!(leader.run_after(10 * ELECTION_TIMEOUT - TICK), "");
}

#[test]
fn unreadable_snapshot_is_retried_after_backoff() {
    let mut leader = Leader::sending();
    leader.reply(Rejected);
    assert_eq!(leader.run_after(10 * ELECTION_TIMEOUT), "open view, probe");
    for backoff in [ELECTION_TIMEOUT, 2 * ELECTION_TIMEOUT] {
        // The read fails, because this offset is beyond the end.
        assert_eq!(leader.reply(NextOffset(1 << 20)), "");
        assert_eq!(leader.run_after(backoff - TICK), "");
        assert_eq!(leader.run_after(TICK), "open view, probe");
    }
}

/// If the follower installed an outdated snapshot, it would immediately need another snapshot.
#[test]
fn transfer_of_outdated_snapshot_is_abandoned() {
    let mut leader = Leader::sending_with(|settings| settings.config.catch_up_bytes = 1);
    let outdated = leader.rpc_id;
    leader.cluster.write_and_snapshot(leader.node);
    let newest = leader.cluster.write_and_snapshot(leader.node);
    assert_eq!(leader.reply_to(outdated, NextOffset(0)), "open file, probe");
    assert_eq!(leader.last.unwrap().base.position.index, newest);
}

#[test]
fn chunks_respect_the_rate_limit() {
    let mut leader = Leader::sending_with(|settings| settings.config.snapshot_rate = Some(2));
    assert_eq!(leader.reply(NextOffset(0)), "chunk at 0");
    assert_eq!(leader.reply(NextOffset(4)), "", "four bytes take two seconds");
    assert!(!leader.run_after(2 * SECOND - TICK).contains("chunk"));
    assert!(leader.run_after(TICK).contains("chunk at 4"));
}

/// Returns a leader with two chunks in flight on a link with a round trip of 100 ms.
fn on_a_long_link() -> Leader {
    let mut leader = Leader::sending();
    leader.cluster.advance(SECOND / 10);
    assert_eq!(leader.reply(NextOffset(0)), "chunk at 0");
    leader.cluster.advance(SECOND / 10);
    assert_eq!(leader.reply(NextOffset(4)), "chunk at 4, chunk at 8");
    leader.cluster.advance(SECOND / 10);
    leader
}

#[test]
fn window_grows_on_a_long_link() {
    assert_eq!(on_a_long_link().reply(NextOffset(12)), "chunk at 12, chunk at 16, chunk at 20");
}

#[test]
fn window_shrinks_when_a_queue_builds() {
    let mut leader = on_a_long_link();
    leader.cluster.advance(SECOND / 10);
    assert_eq!(leader.reply(NextOffset(12)), "chunk at 12");
}

#[test]
fn chunks_after_a_lost_one_are_resent_from_memory() {
    let mut leader = on_a_long_link();
    leader.node().tasks.hold(TaskKind::ReadSnapshot);
    assert_eq!(leader.reply(NextOffset(4)), "chunk at 4");
    assert_eq!(leader.reply(NextOffset(8)), "chunk at 8");
}

#[test]
fn lost_empty_last_chunk_is_resent() {
    let mut leader = Leader::sending();
    let end = leader.file_length().unwrap();
    assert_eq!(leader.reply(NextOffset(end)), format!("chunk at {end}"));
    assert_eq!(leader.run_after(ELECTION_TIMEOUT), "probe");
    assert_eq!(leader.reply(NextOffset(end)), format!("chunk at {end}"));
}

/// The receiver abandons a transfer after two minutes without a message.
#[test]
fn follower_is_probed_during_a_slow_export() {
    let mut leader = Leader::sending();
    leader.node().tasks.hold(TaskKind::ReadSnapshot);
    assert_eq!(leader.reply(NextOffset(0)), "");
    assert_eq!(leader.run_after(ELECTION_TIMEOUT), "probe");
    assert_eq!(leader.reply(NextOffset(0)), "");
    leader.node().tasks.release(TaskKind::ReadSnapshot);
    assert_eq!(leader.run_after(TICK), "chunk at 0");
}

#[test]
fn snapshot_is_released_even_if_the_last_reply_is_lost() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.restart_after_compaction(follower);
    cluster.drop_messages(|message| match &message.body {
        Body::InstallSnapshotReply(reply) => reply.outcome == Received,
        _ => false,
    });
    assert_eq!(cluster.read(follower).unwrap().snapshots_restored, 1);
    cluster.advance(SECOND);
    let tasks = cluster.nodes[leader].tasks.kinds();
    assert!(!tasks.contains(&TaskKind::ReadSnapshot));
}
