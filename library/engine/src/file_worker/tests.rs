//! Tests that a received snapshot only becomes visible if it is complete and consistent.

use std::io::Read;

use bytes::Bytes;
use littleraft_core::{LogId, Membership, ReplicaId};

use super::*;
use crate::memory_storage::MemoryStorage;
use crate::raw::Snapshot;
use crate::snapshots::stream::FullSnapshot;
use crate::storage::Storage;
use crate::tests::Nothing;

const AT: LogId = LogId { term: 1, index: 5 };
const LEADER: MemberId = MemberId {
    replica: ReplicaId(2),
    directory_id: 2,
};
const NEXT_LEADER: MemberId = MemberId {
    replica: ReplicaId(3),
    directory_id: 3,
};

struct Receiver {
    storage: MemoryStorage,
    store: FileWorker,
}

impl Receiver {
    fn new() -> Self {
        let storage = MemoryStorage::new();
        Self {
            store: FileWorker::new(storage.reader(), storage.snapshots()),
            storage,
        }
    }

    fn take(&mut self, from: MemberId, chunk: InstallSnapshot) -> SnapshotOutcome {
        take(&mut self.store, from, chunk)
    }

    fn received(&self) -> Option<Vec<u8>> {
        let mut stream = self.storage.snapshots().open(AT).ok()?;
        let mut read = Vec::new();
        stream
            .read_to_end(&mut read)
            .expect("reading from memory should succeed");
        Some(read)
    }
}

fn take(store: &mut FileWorker, from: MemberId, chunk: InstallSnapshot) -> SnapshotOutcome {
    match &store.run::<Nothing>(FileWork::Chunk(from, chunk.into()))[..] {
        [EngineInput::ChunkStored(stored)] => stored.reply.outcome,
        _ => panic!("expected the result of storing a chunk"),
    }
}

fn intact_stream(state: &str) -> Vec<u8> {
    let (mut stream, view) = (Vec::new(), state.as_bytes().to_vec());
    let sessions = Bytes::new();
    let written = FullSnapshot { sessions, view }.write_to(&mut stream);
    written.expect("writing to memory should succeed");
    stream
}

fn kept(stream: &[u8]) -> Content {
    let trailer = stream.last_chunk().expect("stream should have a trailer");
    Content::Stored {
        length: stream.len() as u64,
        checksum: u32::from_le_bytes(*trailer),
    }
}

/// Returns `stream[range]` as a chunk of `content`.
fn chunk(content: Content, stream: &[u8], range: std::ops::Range<usize>) -> InstallSnapshot {
    InstallSnapshot {
        number: 1,
        base: SnapshotMeta {
            position: AT,
            ..SnapshotMeta::default()
        },
        content,
        offset: range.start as u64,
        data: Bytes::copy_from_slice(&stream[range.clone()]),
        done: range.end == stream.len(),
    }
}

fn query(chunk: &InstallSnapshot) -> InstallSnapshot {
    InstallSnapshot {
        offset: 0,
        data: Bytes::new(),
        done: false,
        ..chunk.clone()
    }
}

#[test]
fn received_snapshot_is_intact_or_absent() {
    let mut receiver = Receiver::new();
    let sound = intact_stream("a state");
    for place in 0..sound.len() {
        let mut bad = sound.clone();
        bad[place] ^= 1;
        let content = Content::Streamed(place as u64);
        receiver.take(LEADER, chunk(content, &bad, 0..9));
        let outcome = receiver.take(LEADER, chunk(content, &bad, 9..bad.len()));
        assert_eq!(outcome, SnapshotOutcome::Rejected, "byte {place}");
        assert_eq!(receiver.received(), None, "byte {place}");
    }
    let content = kept(&sound);
    receiver.take(LEADER, chunk(content, &sound, 0..9));
    let outcome = receiver.take(LEADER, chunk(content, &sound, 9..sound.len()));
    assert!(outcome == SnapshotOutcome::Received);
    assert_eq!(receiver.received(), Some(sound));
}

#[test]
fn stored_snapshot_can_be_resumed_by_another_sender() {
    let mut receiver = Receiver::new();
    let stream = intact_stream("a state");
    let content = kept(&stream);
    receiver.take(LEADER, chunk(content, &stream, 0..9));
    let rest = chunk(content, &stream, 9..stream.len());
    let other = InstallSnapshot { number: 77, ..rest };
    let outcome = receiver.take(NEXT_LEADER, query(&other));
    assert_eq!(outcome, SnapshotOutcome::Stored(9));
    let outcome = receiver.take(NEXT_LEADER, other);
    assert!(outcome == SnapshotOutcome::Received);
    assert_eq!(receiver.received(), Some(stream));
}

#[test]
fn chunks_of_different_snapshots_are_never_mixed() {
    let (one, two) = (intact_stream("one state"), intact_stream("the state"));
    assert_eq!(one.len(), two.len());
    let mut members = SnapshotMeta {
        position: AT,
        membership: Membership::default(),
        ..SnapshotMeta::default()
    };
    members.membership.version = 7;
    let with_other_members = InstallSnapshot {
        base: members,
        ..chunk(kept(&one), &two, 9..two.len())
    };
    for (what, from, other) in [
        ("kept", LEADER, chunk(kept(&two), &two, 9..two.len())),
        (
            "made",
            LEADER,
            chunk(Content::Streamed(1), &two, 9..two.len()),
        ),
        ("other membership", LEADER, with_other_members),
    ] {
        let mut receiver = Receiver::new();
        receiver.take(LEADER, chunk(kept(&one), &one, 0..9));
        let outcome = receiver.take(from, other.clone());
        assert_eq!(
            outcome,
            SnapshotOutcome::Stored(0),
            "{what}: the second snapshot should be empty"
        );
        let rest = chunk(kept(&one), &one, 9..one.len());
        let outcome = receiver.take(LEADER, query(&rest));
        assert_eq!(
            outcome,
            SnapshotOutcome::Stored(9),
            "{what}: the first snapshot should be kept"
        );
        let outcome = receiver.take(from, query(&other));
        assert_eq!(
            outcome,
            SnapshotOutcome::Stored(0),
            "{what}: the second snapshot should start"
        );
        let outcome = receiver.take(LEADER, rest);
        assert_eq!(
            outcome,
            SnapshotOutcome::Stored(0),
            "{what}: the first snapshot should be discarded"
        );
        assert_eq!(receiver.received(), None);
    }
}

#[test]
fn streamed_snapshot_can_only_be_resumed_by_its_sender() {
    let mut receiver = Receiver::new();
    let stream = intact_stream("a state");
    let content = Content::Streamed(1);
    receiver.take(LEADER, chunk(content, &stream, 0..9));
    let rest = chunk(content, &stream, 9..stream.len());
    let outcome = receiver.take(LEADER, query(&rest));
    assert_eq!(outcome, SnapshotOutcome::Stored(9));
    let outcome = receiver.take(NEXT_LEADER, query(&rest));
    assert_eq!(outcome, SnapshotOutcome::Stored(0));
}

#[test]
fn invalid_chunks_are_rejected() {
    let mut receiver = Receiver::new();
    let stream = intact_stream("a state");
    let content = kept(&stream);
    receiver.take(LEADER, chunk(content, &stream, 0..9));
    let beyond = InstallSnapshot {
        offset: u64::MAX,
        ..chunk(content, &stream, 9..stream.len())
    };
    assert_eq!(receiver.take(LEADER, beyond), SnapshotOutcome::Stored(9));
    let too_long = InstallSnapshot {
        offset: 9,
        ..chunk(content, &stream, 0..stream.len())
    };
    assert_eq!(receiver.take(LEADER, too_long), SnapshotOutcome::Rejected);
    let endless = Content::Stored {
        length: u64::MAX,
        checksum: 7,
    };
    let outcome = receiver.take(LEADER, chunk(endless, &stream, 0..9));
    assert_eq!(
        outcome,
        SnapshotOutcome::Stored(9),
        "no space should be reserved for the announced length"
    );
}
