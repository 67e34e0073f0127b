//! Tests that a received snapshot only becomes visible if it is complete and consistent.

use std::io::Read;

use bytes::Bytes;
use futures_channel::mpsc;
use littleraft_core::Codec;
use littleraft_core::message::{Content, InstallSnapshot, SnapshotOutcome};
use littleraft_core::{LogId, MemberId, Membership, ReplicaId, SnapshotMeta};

use crate::raw::Snapshot;
use crate::state_machine::replicated::snapshot_format::FullSnapshot;
use crate::state_machine::session::table::Sessions;
use crate::tests::fixture::WorkerEnv;
use crate::workers::Report;
use crate::workers::store_snapshot::SnapshotReceiver;

const AT: LogId = LogId { term: 1, index: 5 };
const LEADER: MemberId = MemberId { replica: ReplicaId(2), directory_id: 2 };
const NEXT_LEADER: MemberId = MemberId { replica: ReplicaId(3), directory_id: 3 };

struct Receiver {
    env: WorkerEnv,
    chunks: mpsc::Sender<(MemberId, Box<InstallSnapshot>)>,
}

impl Receiver {
    fn new() -> Self {
        Self { env: WorkerEnv::new(), chunks: mpsc::channel(0).0 }
    }

    fn deliver(&mut self, from: MemberId, chunk: InstallSnapshot) -> SnapshotOutcome {
        if self.chunks.is_closed() {
            let (sender, chunks) = mpsc::channel(1);
            self.chunks = sender;
            let receiver = SnapshotReceiver {
                files: self.env.storage.files.clone(),
                stager: None,
                workers: self.env.workers.clone(),
            };
            receiver.spawn(chunks);
        }
        self.chunks.try_send((from, chunk.into())).unwrap();
        self.env.tasks.run();
        match &self.env.reports.take_all()[..] {
            [Report::ChunkHandled(.., reply)] => reply.outcome,
            _ => panic!("expected the result of storing a chunk"),
        }
    }

    fn received(&self) -> Option<Vec<u8>> {
        let mut stream = self.env.storage.files.open(AT).ok()?;
        let mut read = Vec::new();
        stream.read_to_end(&mut read).expect("reading from memory should succeed");
        Some(read)
    }
}

pub(super) fn intact_stream(state: &str) -> Vec<u8> {
    let mut stream = Vec::new();
    let view = state.as_bytes().to_vec();
    let sessions = Sessions::default().to_bytes();
    let written = FullSnapshot { sessions, view }.write_to(&mut stream);
    written.expect("writing to memory should succeed");
    stream
}

fn stored(stream: &[u8]) -> Content {
    let trailer = stream.last_chunk().expect("stream should have a trailer");
    Content::File { length: stream.len() as u64, checksum: u32::from_le_bytes(*trailer) }
}

/// Returns `stream[range]` as a chunk of `content`.
pub(super) fn chunk(
    content: Content,
    stream: &[u8],
    range: std::ops::Range<usize>,
) -> InstallSnapshot {
    InstallSnapshot {
        rpc_id: 1,
        base: SnapshotMeta { position: AT, ..SnapshotMeta::default() },
        content,
        offset: range.start as u64,
        data: Bytes::copy_from_slice(&stream[range.clone()]),
        done: range.end == stream.len(),
    }
}

fn probe(chunk: &InstallSnapshot) -> InstallSnapshot {
    InstallSnapshot { offset: 0, data: Bytes::new(), done: false, ..chunk.clone() }
}

#[test]
fn received_snapshot_is_intact_or_absent() {
    let mut receiver = Receiver::new();
    let intact = intact_stream("a state");
    for offset in 0..intact.len() {
        let mut bad = intact.clone();
        bad[offset] ^= 1;
        let content = Content::Streamed(offset as u64);
        receiver.deliver(LEADER, chunk(content, &bad, 0..9));
        let outcome = receiver.deliver(LEADER, chunk(content, &bad, 9..bad.len()));
        assert_eq!(outcome, SnapshotOutcome::Rejected, "byte {offset}");
        assert_eq!(receiver.received(), None, "byte {offset}");
    }
    let content = stored(&intact);
    receiver.deliver(LEADER, chunk(content, &intact, 0..9));
    let outcome = receiver.deliver(LEADER, chunk(content, &intact, 9..intact.len()));
    assert_eq!(outcome, SnapshotOutcome::Received);
    assert_eq!(receiver.received(), Some(intact));
}

#[test]
fn stored_snapshot_can_be_resumed_by_another_sender() {
    let mut receiver = Receiver::new();
    let stream = intact_stream("a state");
    let content = stored(&stream);
    receiver.deliver(LEADER, chunk(content, &stream, 0..9));
    let rest = chunk(content, &stream, 9..stream.len());
    let other = InstallSnapshot { rpc_id: 77, ..rest };
    let outcome = receiver.deliver(NEXT_LEADER, probe(&other));
    assert_eq!(outcome, SnapshotOutcome::NextOffset(9));
    let outcome = receiver.deliver(NEXT_LEADER, other);
    assert_eq!(outcome, SnapshotOutcome::Received);
    assert_eq!(receiver.received(), Some(stream));
}

#[test]
fn chunks_of_different_snapshots_are_never_mixed() {
    let one = intact_stream("one state");
    let two = intact_stream("the state");
    assert_eq!(one.len(), two.len());
    let mut members =
        SnapshotMeta { position: AT, membership: Membership::default(), ..SnapshotMeta::default() };
    members.membership.version = 7;
    let with_other_members =
        InstallSnapshot { base: members, ..chunk(stored(&one), &two, 9..two.len()) };
    for (case, from, other) in [
        ("stored", LEADER, chunk(stored(&two), &two, 9..two.len())),
        ("streamed", LEADER, chunk(Content::Streamed(1), &two, 9..two.len())),
        ("other membership", LEADER, with_other_members),
    ] {
        let mut receiver = Receiver::new();
        receiver.deliver(LEADER, chunk(stored(&one), &one, 0..9));
        let outcome = receiver.deliver(from, other.clone());
        assert_eq!(
            outcome,
            SnapshotOutcome::NextOffset(0),
            "{case}: the second snapshot should be empty"
        );
        let rest = chunk(stored(&one), &one, 9..one.len());
        let outcome = receiver.deliver(LEADER, probe(&rest));
        assert_eq!(
            outcome,
            SnapshotOutcome::NextOffset(9),
            "{case}: the first snapshot should be kept"
        );
        let outcome = receiver.deliver(from, probe(&other));
        assert_eq!(
            outcome,
            SnapshotOutcome::NextOffset(0),
            "{case}: the second snapshot should start"
        );
        let outcome = receiver.deliver(LEADER, rest);
        assert_eq!(
            outcome,
            SnapshotOutcome::NextOffset(0),
            "{case}: the first snapshot should be discarded"
        );
        assert_eq!(receiver.received(), None);
    }
}

#[test]
fn streamed_snapshot_can_only_be_resumed_by_its_sender() {
    let mut receiver = Receiver::new();
    let stream = intact_stream("a state");
    let content = Content::Streamed(1);
    receiver.deliver(LEADER, chunk(content, &stream, 0..9));
    let rest = chunk(content, &stream, 9..stream.len());
    let outcome = receiver.deliver(LEADER, probe(&rest));
    assert_eq!(outcome, SnapshotOutcome::NextOffset(9));
    let outcome = receiver.deliver(NEXT_LEADER, probe(&rest));
    assert_eq!(outcome, SnapshotOutcome::NextOffset(0));
}

#[test]
fn invalid_chunks_are_rejected() {
    let mut receiver = Receiver::new();
    let stream = intact_stream("a state");
    let content = stored(&stream);
    receiver.deliver(LEADER, chunk(content, &stream, 0..9));
    let beyond = InstallSnapshot { offset: u64::MAX, ..chunk(content, &stream, 9..stream.len()) };
    assert_eq!(receiver.deliver(LEADER, beyond), SnapshotOutcome::NextOffset(9));
    let too_long = InstallSnapshot { offset: 9, ..chunk(content, &stream, 0..stream.len()) };
    assert_eq!(receiver.deliver(LEADER, too_long), SnapshotOutcome::Rejected);
    let endless = Content::File { length: u64::MAX, checksum: 7 };
    let outcome = receiver.deliver(LEADER, chunk(endless, &stream, 0..9));
    assert_eq!(
        outcome,
        SnapshotOutcome::NextOffset(9),
        "no space should be reserved for the announced length"
    );
}

/// A power failure can corrupt a partial snapshot arbitrarily.
#[test]
fn partial_snapshot_is_resumed_unless_corrupt() {
    let mut receiver = Receiver::new();
    let stream = intact_stream("a state");
    let [first, rest] = [0..9, 9..stream.len()].map(|range| chunk(stored(&stream), &stream, range));
    for (is_corrupt, expected) in
        [(true, SnapshotOutcome::Rejected), (false, SnapshotOutcome::Received)]
    {
        assert_eq!(receiver.deliver(LEADER, first.clone()), SnapshotOutcome::NextOffset(9));
        receiver.env.tasks.crash();
        if is_corrupt {
            receiver.env.disk.corrupt_snapshot(|length| length - 1);
        }
        receiver.env = receiver.env.restart();
        assert_eq!(receiver.deliver(NEXT_LEADER, probe(&rest)), SnapshotOutcome::NextOffset(9));
        assert_eq!(receiver.deliver(NEXT_LEADER, rest.clone()), expected);
        assert_eq!(
            receiver.deliver(NEXT_LEADER, probe(&rest)),
            SnapshotOutcome::NextOffset(0),
            "no partial snapshot should remain"
        );
    }
}
