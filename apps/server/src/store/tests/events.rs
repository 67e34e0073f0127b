//! A watch must get the same events whether they are found through the index or by scanning.

use littleraft_api::mvccpb::Event;

use super::*;

/// Returns all matching events starting at revision `from`, across any number of batches.
fn events(reader: &Reader, wanted: &EventFilter, mut from: i64) -> Vec<Event> {
    let mut all = Vec::new();
    while from <= reader.revision() {
        let page = reader.events(wanted, from, true).unwrap();
        assert!(page.upto >= from, "read should make progress");
        all.extend(page.events);
        from = page.upto + 1;
    }
    all
}

#[test]
fn narrow_watch_matches_filtered_full_watch() {
    let mut driven = TestStore::in_memory();
    let long = "x".repeat(1000);
    for round in 0..30 {
        for key in 0..100 {
            driven.apply(put(&format!("key{key:02}"), &long)).unwrap();
        }
        let both = vec![
            op(Request::RequestDeleteRange(delete("key10", "key13"))),
            op(Request::RequestPut(put_request("other", &long))),
        ];
        let txn = TxnRequest {
            success: both,
            ..TxnRequest::default()
        };
        driven.apply(Kind::Txn(txn)).unwrap();
        // Cover records that are compacted, flushed and still in memory.
        match round {
            5 => drop(driven.apply(compact(300)).unwrap()),
            20 => driven.store.flush().unwrap(),
            _ => {}
        }
    }
    let reader = driven.reader();
    for from in [300, 304, 2_000, 2_200, 3_030, 3_031] {
        let all = events(&reader, &EventFilter::all(), from);
        for (key, range_end) in [("key11", ""), ("key10", "key20"), ("o", "\0"), ("none", "")] {
            let wanted = EventFilter {
                range_end: Bytes::from_static(range_end.as_bytes()),
                ..EventFilter::key(Bytes::from_static(key.as_bytes()))
            };
            let is_wanted = |event: &&Event| {
                let event_key = &event.kv.as_ref().unwrap().key;
                let keys = span(&wanted.key, &wanted.range_end);
                let one = one_key(event_key);
                keys.start <= one.start && one.end <= keys.end
            };
            let expected: Vec<Event> = all.iter().filter(is_wanted).cloned().collect();
            assert_eq!(
                events(&reader, &wanted, from),
                expected,
                "{key} from {from}"
            );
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
    let mut driven = TestStore::in_memory();
    for number in 0..10 {
        driven.apply(put(&format!("key{number}"), "x")).unwrap();
    }
    let shared = driven.store.shared();
    let written = maintenance::write_committed(shared).unwrap().unwrap();
    driven.index = source.index;
    driven
        .store
        .restore(&mut &snapshot_of(&source)[..])
        .unwrap();
    driven.commit();
    driven.store.shared().write().flushed(written);
    let received = |driven: &TestStore| events(&driven.reader(), &EventFilter::all(), 15);
    assert_eq!(received(&driven), received(&source));
}
