//! Witness tests that cannot be written as scenarios.

use bytes::Bytes;
use littleraft_core::message::{AppendEntries, Body, RequestHeader};
use littleraft_core::{
    ClusterTime, Entry, EntryKind, Index, Input, Instant, LogId, Now, Raft, Restored, SnapshotMeta,
};

use crate::peer::{config, message, voters};

const NOW: Now = Now { monotonic: Instant::ZERO, cluster: ClusterTime::ZERO };

/// Returns replica 1 of a three-replica cluster. It follows replica 2 and has entries 1@5 to 3@5.
fn replica(witness: bool) -> Raft {
    let mut membership = voters(1..=3);
    membership.members[0].witness = witness;
    let mut config = config(1);
    config.witness = witness;
    let base = SnapshotMeta { position: LogId::default(), membership, ..SnapshotMeta::default() };
    let restored = Restored { base, ..Restored::default() };
    let mut raft = Raft::new(config, restored, NOW).expect("timeouts should be valid");
    let append = AppendEntries {
        header: RequestHeader::default(),
        prev_log: LogId::default(),
        leader_commit: Index::ZERO,
        compact_to: Index::ZERO,
        time: ClusterTime::ZERO,
        acknowledged: None,
        entries: (1..=3).map(|index| entry(index, 5)).collect(),
    };
    receive(&mut raft, Body::AppendEntries(append));
    raft
}

fn entry(index: u64, term: u64) -> Entry {
    Entry {
        position: LogId::new(index, term),
        proposal: 0,
        kind: EntryKind::Command,
        time: 0,
        checksum: 0,
        payload: Bytes::from_static(b"x"),
    }
}

/// Completes all writes and returns all messages sent.
fn messages_sent(raft: &mut Raft) -> Vec<Body> {
    let mut messages_sent = Vec::new();
    loop {
        let outputs = raft.outputs(NOW);
        messages_sent.extend(outputs.messages.into_iter().map(|message| message.body));
        messages_sent.extend(outputs.acknowledgment.map(|message| message.body));
        match outputs.write.map(|write| write.id) {
            Some(write) => raft.step(NOW, Input::Synced(write)),
            None => return messages_sent,
        }
    }
}

fn receive(raft: &mut Raft, body: Body) -> Vec<Body> {
    raft.step(NOW, Input::Message(message(2, 5, body).into()));
    messages_sent(raft)
}

#[test]
fn only_witness_accepts_metadata_without_snapshot() {
    for witness in [true, false] {
        let mut raft = replica(witness);
        let base = SnapshotMeta {
            position: LogId::new(9, 5),
            membership: raft.membership().clone(),
            ..SnapshotMeta::default()
        };
        receive(&mut raft, Body::BeginLogAfter(base.clone().into()));
        assert_eq!(raft.base() == base.position, witness);
        raft.check_invariants();
    }
}
