use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::chunks::Chunks;
use crate::{Entry, EntryKind, Index, LogId};

/// Returns chunks with the given lengths, starting at index 1.
fn chunks_of(lengths: &[u64]) -> Chunks {
    let entry = |index| Entry {
        position: LogId::new(index, 1),
        proposal: 0,
        kind: EntryKind::Noop,
        time: 0,
        checksum: 0,
        payload: Bytes::new(),
    };
    let mut chunks = Chunks::default();
    let mut next = 1;
    for length in lengths {
        chunks.push_chunk((next..next + length).map(entry).collect());
        next += length;
    }
    chunks
}

#[test]
fn complete_chunks_are_shared_and_partial_ones_copied() {
    let mut chunks = chunks_of(&[20, 20, 3, 20]);
    let mut share = |first: u64, last, max_count: usize| {
        let shared = chunks.share(Index(first), Index(last), max_count * Entry::OVERHEAD_BYTES);
        let indices = shared.iter().flat_map(|chunk| chunk.iter());
        let indices: Vec<u64> = indices.map(|entry| entry.position.index).collect();
        let end = first + indices.len() as u64;
        assert_eq!(indices, (first..end).collect::<Vec<_>>());
        shared.iter().map(|chunk| chunk.len()).collect::<Vec<_>>()
    };
    assert_eq!(share(1, 63, 100), [20, 20, 3, 20]);
    assert_eq!(share(5, 63, 100), [59], "the first index is within a chunk");
    assert_eq!(share(1, 39, 100), [20, 19], "the last index is within a chunk");
    assert_eq!(share(1, 40, 39), [20, 19], "the last chunk does not fit");
    assert_eq!(share(1, 40, 5), [5]);
    assert_eq!(share(1, 40, 0), [1], "at least one entry is returned");
    let known = chunks.get(Index(1), Index(20), usize::MAX);
    let shared = chunks.share(Index(1), Index(63), usize::MAX);
    assert!(Arc::ptr_eq(&known, &shared[0]), "the chunk was copied");
}
