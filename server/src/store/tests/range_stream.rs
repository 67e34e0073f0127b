//! The chunks of a streamed range must add up to the result of a single range request, regardless
//! of concurrent writes.

use littleraft_api::etcdserverpb::RangeResponse;

use super::*;

const KEYS: usize = 100;
const VALUE_BYTES: usize = 20_000;

fn filled_store() -> TestStore {
    let mut store = TestStore::in_memory();
    for number in 0..KEYS {
        let value = "x".repeat(VALUE_BYTES);
        store.apply(put(&format!("key{number:02}"), &value)).unwrap();
    }
    store
}

fn open_stream(reader: &Reader, request: RangeRequest) -> RangeStream {
    let stream = reader.range_stream(&Caller::default(), request);
    stream.unwrap()
}

/// Merges the chunks, as clients do.
fn merged(stream: RangeStream) -> (RangeResponse, usize) {
    let mut all = RangeResponse::default();
    let mut chunks = 0;
    for chunk in stream {
        assert!(all.header.is_none(), "chunk after the last one");
        let chunk = chunk.unwrap();
        let bytes: usize = chunk.kvs.iter().map(|kv| kv.value.len()).sum();
        assert!(bytes < 300_000, "{bytes} bytes in one chunk");
        all.kvs.extend(chunk.kvs);
        all.header = chunk.header;
        all.more = chunk.more;
        all.count = chunk.count;
        chunks += 1;
    }
    (all, chunks)
}

#[test]
fn merged_chunks_equal_the_whole_range() {
    let store = filled_store();
    let reader = store.reader();
    let cases = [
        (all(), 8),
        (RangeRequest { limit: 1, ..all() }, 1),
        (RangeRequest { limit: 50, ..all() }, 4),
        (RangeRequest { limit: 100, ..all() }, 8),
        (RangeRequest { revision: 40, ..all() }, 3),
        (RangeRequest { keys_only: true, ..all() }, 1),
        (RangeRequest { count_only: true, ..all() }, 1),
        (RangeRequest { range_end: "a".into(), ..all() }, 1),
        (RangeRequest { key: "key07".into(), range_end: Bytes::new(), ..all() }, 1),
    ];
    for (request, expected) in cases {
        let (full, revision) = reader.range(&request).unwrap();
        let (all, chunks) = merged(open_stream(&reader, request.clone()));
        assert!(all == full.response(revision), "{request:?}");
        assert_eq!(chunks, expected, "{request:?}");
    }
}

#[test]
fn stream_ignores_later_writes_and_fails_after_compaction() {
    let mut store = filled_store();
    let reader = store.reader();
    let mut one = open_stream(&reader, all());
    let mut other = open_stream(&reader, all());
    one.next().unwrap().unwrap();
    other.next().unwrap().unwrap();
    store.apply(put("key98", "new")).unwrap();
    store.apply(put("key99+", "new")).unwrap();
    store.apply(Kind::DeleteRange(delete("key99", ""))).unwrap();
    let (rest, _) = merged(one);
    assert_eq!(rest.count, KEYS as i64);
    assert_eq!(rest.header.unwrap().revision, 1 + KEYS as i64);
    let last = rest.kvs.last().unwrap();
    assert_eq!((&last.key[..], last.value.len()), (&b"key99"[..], VALUE_BYTES));
    store.apply(compact(reader.revision())).unwrap();
    assert_eq!(other.next(), Some(Err(Rejection::Compacted)));
    assert_eq!(other.next(), None);
}
