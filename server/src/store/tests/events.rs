//! A watch must get the same events whether they are found through the index or by scanning.

use littleraft_api::mvccpb::Event;

use super::*;

/// Returns all matching events starting at revision `from`, across any number of batches.
fn events(reader: &Reader, filter: &EventFilter, mut from: i64) -> Vec<Event> {
    let mut all = Vec::new();
    while from <= reader.revision() {
        let batch = reader.events(filter, from, true).unwrap();
        assert!(batch.up_to >= from, "read should make progress");
        all.extend(batch.events);
        from = batch.up_to + 1;
    }
    all
}

#[test]
fn narrow_watch_matches_filtered_full_watch() {
    let mut store = TestStore::in_memory();
    let long = "x".repeat(1000);
    for round in 0..30 {
        for key in 0..100 {
            store.apply(put(&format!("key{key:02}"), &long)).unwrap();
        }
        let both = vec![
            op(Request::RequestDeleteRange(delete("key10", "key13"))),
            op(Request::RequestPut(put_request("other", &long))),
        ];
        let txn = TxnRequest { success: both, ..TxnRequest::default() };
        store.apply(Kind::Txn(txn)).unwrap();
        // Cover records that are compacted, flushed and still in memory.
        match round {
            5 => drop(store.apply(compact(300)).unwrap()),
            20 => store.inner.flush().unwrap(),
            _ => {}
        }
    }
    let reader = store.reader();
    for from in [300, 304, 2_000, 2_200, 3_030, 3_031] {
        let all = events(&reader, &EventFilter::all(), from);
        for (key, range_end) in [("key11", ""), ("key10", "key20"), ("o", "\0"), ("none", "")] {
            let filter = EventFilter {
                range_end: Bytes::from_static(range_end.as_bytes()),
                ..EventFilter::key(Bytes::from_static(key.as_bytes()))
            };
            let is_wanted = |event: &&Event| {
                let event_key = &event.kv.as_ref().unwrap().key;
                let keys = span(&filter.key, &filter.range_end);
                let one = one_key(event_key);
                keys.start <= one.start && one.end <= keys.end
            };
            let expected: Vec<Event> = all.iter().filter(is_wanted).cloned().collect();
            assert_eq!(events(&reader, &filter, from), expected, "{key} from {from}");
        }
    }
}

/// Regression test: a snapshot may replace the state after a flush has written its records but
/// before the flush updates the checkpoint. The flush then used to set a stale checkpoint, which
/// hid the snapshot's latest events from all watches.
#[test]
fn snapshot_installed_during_flush_loses_no_events() {
    let mut source = TestStore::in_memory();
    for number in 0..20 {
        source.apply(put(&format!("key{number}"), "x")).unwrap();
    }
    let mut store = TestStore::in_memory();
    for number in 0..10 {
        store.apply(put(&format!("key{number}"), "x")).unwrap();
    }
    let shared = store.inner.shared();
    let written = maintenance::write_committed(shared).unwrap().unwrap();
    store.index = source.index;
    store.inner.restore(&mut &snapshot_of(&source)[..]).unwrap();
    store.commit();
    store.inner.shared().write().mark_flushed(written);
    let received = |store: &TestStore| events(&store.reader(), &EventFilter::all(), 15);
    assert_eq!(received(&store), received(&source));
}
