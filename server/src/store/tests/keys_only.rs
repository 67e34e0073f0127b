//! Keys-only range requests.

use littleraft_api::etcdserverpb::LeaseGrantRequest;

use super::*;

const KEYS: usize = 50;
const VALUE_BYTES: usize = 100_000;

/// The index holds every field except the value, even for old versions, so a keys-only range does
/// not need to read the file.
#[test]
fn keys_only_range_reads_no_values() {
    let file = corruption::File::default();
    let mut store = TestStore::new(corruption::open(&file).unwrap());
    let lease = LeaseGrantRequest { ttl: 60, id: 7 };
    store.apply(Kind::LeaseGrant(lease)).unwrap();
    let value = "x".repeat(VALUE_BYTES);
    for number in 0..KEYS {
        let put = PutRequest {
            lease: if number % 2 == 0 { 7 } else { 0 },
            ..put_request(&format!("key{number}"), &value)
        };
        store.apply(Kind::Put(put)).unwrap();
    }
    let old = store.reader().revision();
    store.apply(put("key0", &value)).unwrap();
    store.inner.flush().unwrap();

    let reader = store.reader();
    for revision in [0, old] {
        let full = RangeRequest { revision, ..all() };
        let keys_only = RangeRequest { keys_only: true, ..full.clone() };
        let (mut expected, _) = reader.range(&full).unwrap();
        for kv in &mut expected.kvs {
            kv.value = Bytes::new();
        }
        assert_eq!(expected.kvs.len(), KEYS);
        let before = file.read_bytes();
        assert_eq!(reader.range(&keys_only).unwrap().0, expected);
        let stream = reader.range_stream(&Caller::default(), keys_only);
        let chunk = stream.unwrap().next().unwrap().unwrap();
        assert_eq!(chunk.kvs, expected.kvs);
        let read = file.read_bytes() - before;
        assert!(read < VALUE_BYTES, "{read} bytes were read");
    }
}
