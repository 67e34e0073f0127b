//! A partially received snapshot survives a restart of the built-in storage.

use littleraft::internal::WalStorage;
use littleraft::membership::{MemberId, ReplicaId, Witness};
use littleraft::raw::{Bytes, LogId, Snapshot};
use littleraft_core::message::{Content, InstallSnapshot, SnapshotOutcome};
use littleraft_engine::storage::{Identity, SnapshotMeta, Storage};
use littleraft_engine::{EngineInput, FileWork, FileWorker, FullSnapshot};

const AT: LogId = LogId { term: 1, index: 5 };
const LEADER: u64 = 2;
const NEXT_LEADER: u64 = 3;

fn take(store: &mut FileWorker, from: u64, chunk: InstallSnapshot) -> SnapshotOutcome {
    match &store.run::<Witness>(FileWork::Chunk(MemberId::new(from, from), chunk.into()))[..] {
        [EngineInput::ChunkStored(stored)] => stored.reply.outcome,
        _ => panic!("expected the chunk to be stored"),
    }
}

fn encode(state: &str) -> Vec<u8> {
    let (mut stream, view) = (Vec::new(), state.as_bytes().to_vec());
    let sessions = Bytes::new();
    let written = FullSnapshot { sessions, view }.write_to(&mut stream);
    written.expect("writing to memory should succeed");
    stream
}

fn stored(stream: &[u8]) -> Content {
    let trailer = stream.last_chunk().expect("stream should have a trailer");
    Content::Stored {
        length: stream.len() as u64,
        checksum: u32::from_le_bytes(*trailer),
    }
}

/// Returns the bytes of `stream` in `range` as a chunk of `content`.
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

/// A power failure can corrupt a partial snapshot arbitrarily.
#[test]
fn partial_snapshot_is_resumed_unless_corrupt() {
    let dir = std::env::temp_dir().join(format!("little-raft-part-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&dir);
    let stream = encode("a state");
    let content = stored(&stream);
    let (first, rest) = (
        chunk(content, &stream, 0..9),
        chunk(content, &stream, 9..stream.len()),
    );
    let restart = || {
        let mut storage = WalStorage::new(&dir).without_threads();
        let opened = storage.open(&Identity {
            cluster: 1,
            replica: ReplicaId(1),
            directory_id: 1,
        });
        opened.expect("storage should open");
        (
            FileWorker::new(storage.reader(), storage.snapshots()),
            storage,
        )
    };
    for (is_corrupt, expected) in [
        (true, SnapshotOutcome::Rejected),
        (false, SnapshotOutcome::Received),
    ] {
        let (mut store, storage) = restart();
        assert_eq!(
            take(&mut store, LEADER, first.clone()),
            SnapshotOutcome::Stored(9)
        );
        drop((store, storage));
        if is_corrupt {
            corrupt(&dir);
        }
        let (mut store, _storage) = restart();
        let outcome = take(&mut store, NEXT_LEADER, query(&rest));
        assert_eq!(outcome, SnapshotOutcome::Stored(9));
        assert_eq!(take(&mut store, NEXT_LEADER, rest.clone()), expected);
        let outcome = take(&mut store, NEXT_LEADER, query(&rest));
        assert_eq!(
            outcome,
            SnapshotOutcome::Stored(0),
            "no partial snapshot should remain"
        );
    }
    let _ = std::fs::remove_dir_all(&dir);
}

fn corrupt(dir: &std::path::Path) {
    let files = std::fs::read_dir(dir.join("snapshots")).expect("directory should be readable");
    let mut files = files.map(|file| file.expect("directory should be readable").path());
    let part = files.find(|file| file.extension() == Some("part".as_ref()));
    let part = part.expect("a partial snapshot should exist");
    let mut bytes = std::fs::read(&part).expect("file should be readable");
    *bytes.last_mut().expect("file should not be empty") ^= 1;
    std::fs::write(part, bytes).expect("file should be writable");
}
