//! Tests of command cost limits. They check what is charged, that all members compute the same
//! cost, and that a rejected command has no effect.

use littleraft_api::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::*;
use crate::command::Limits;

/// The fixed number of keys charged per range.
const RANGE: u64 = 50_000;
/// The bytes charged for selecting a key.
const KEY_COST: u64 = 256;
/// The bytes charged for selecting and reading a two-byte key with a five-byte value.
const READ: u64 = KEY_COST + 32 + 2 + 5;

fn apply_within(
    store: &mut TestStore,
    kind: Kind,
    limits: Option<Limits>,
) -> Result<(), Rejection> {
    store.index += 1;
    let kind = Some(kind);
    let command = Bytes::from(Command { kind, limits, caller: None }.encode_to_vec());
    let position = LogId::new(store.index, 1);
    let response = store.inner.execute(position, 0, &command);
    store.commit();
    response.map(drop)
}

fn txn(compare: Vec<Compare>, success: Vec<Request>) -> Kind {
    Kind::Txn(TxnRequest {
        compare,
        success: success.into_iter().map(op).collect(),
        ..TxnRequest::default()
    })
}

fn get(key: &str, end: &str) -> RangeRequest {
    RangeRequest {
        key: Bytes::from(key.to_owned()),
        range_end: Bytes::from(end.to_owned()),
        ..RangeRequest::default()
    }
}

/// Returns a comparison that holds for every key from `a` to `b`, so that all of them are visited.
fn compare(target: CompareTarget) -> Compare {
    Compare {
        key: Bytes::from_static(b"a"),
        range_end: Bytes::from_static(b"b"),
        target: target as i32,
        result: CompareResult::Greater as i32,
        ..Compare::default()
    }
}

/// Returns stores that have applied the same commands but are at different stages of flushing and
/// cleanup.
fn members() -> [TestStore; 3] {
    let history = || {
        let mut store = TestStore::in_memory();
        for key in ["a1", "a2", "a3", "c1", "c2", "d1"] {
            store.apply(put(key, "value")).unwrap();
        }
        store.apply(Kind::DeleteRange(delete("c", "d"))).unwrap();
        store.apply(compact(8)).unwrap();
        store.apply(Kind::DeleteRange(delete("d1", ""))).unwrap();
        store
    };
    let [in_memory, on_disk, cleaned] = [history(), history(), history()];
    maintenance::flush(on_disk.inner.shared()).unwrap();
    cleaned.inner.flush().unwrap();
    [in_memory, on_disk, cleaned]
}

#[test]
fn all_members_agree_on_rejecting_a_command() {
    use Request::{RequestDeleteRange as Delete, RequestPut as Put, RequestRange as Get};

    let returns_old = DeleteRangeRequest { prev_kv: true, ..delete("a", "b") };
    let put_returns_old = PutRequest { prev_kv: true, ..put_request("a1", "new") };
    let put_keeps_old = PutRequest { ignore_value: true, ..put_request("a1", "") };
    let first = RangeRequest { limit: 1, ..get("a", "b") };
    let newest = RangeRequest {
        sort_target: SortTarget::Mod.into(),
        sort_order: SortOrder::Descend.into(),
        ..first.clone()
    };
    let nested = TxnRequest { success: vec![op(Get(get("a", "b")))], ..TxnRequest::default() };
    let by_value = compare(CompareTarget::Value);
    let by_number = compare(CompareTarget::Version);
    // Each case lists the keys visited and the bytes read.
    let cases: [(Kind, u64, u64); 15] = [
        (txn(vec![], vec![Get(get("a", "b"))]), RANGE + 3, 3 * READ),
        (txn(vec![], vec![Get(get("a", "b")); 2]), 2 * (RANGE + 3), 6 * READ),
        (txn(vec![], vec![Request::RequestTxn(nested)]), RANGE + 3, 3 * READ),
        // A second key is selected to detect that the range has more keys than the limit.
        (txn(vec![], vec![Get(first)]), RANGE + 3, READ + KEY_COST),
        (txn(vec![], vec![Get(newest)]), RANGE + 3, READ + 2 * KEY_COST),
        (txn(vec![by_value], vec![]), RANGE + 3, 3 * READ),
        (txn(vec![by_number; 5], vec![]), 5 * (RANGE + 3), 0),
        (txn(vec![], vec![Delete(delete("a", "b"))]), RANGE + 3, 0),
        (txn(vec![], vec![Delete(delete("a", "b")); 2]), 2 * (RANGE + 3), 0),
        (Kind::DeleteRange(returns_old), RANGE + 3, 3 * READ),
        (txn(vec![], vec![Put(put_returns_old)]), 0, READ),
        (txn(vec![], vec![Put(put_keeps_old)]), 0, READ),
        (txn(vec![], vec![Put(put_request("b1", "value")), Get(get("b1", ""))]), 1, READ),
        // The deletion of these keys has been compacted, so some members have already removed the
        // keys.
        (txn(vec![], vec![Get(get("c", "d"))]), RANGE, 0),
        // This deletion isn't compacted.
        (txn(vec![], vec![Get(get("d", "e"))]), RANGE + 1, 0),
    ];
    for (kind, keys, bytes) in cases {
        for mut store in members() {
            let before = (store.reader().hash().unwrap(), store.inner.digest());
            let fewer_keys = keys.checked_sub(1).map(|keys| Limits { keys, bytes });
            let fewer_bytes = bytes.checked_sub(1).map(|bytes| Limits { keys, bytes });
            for limits in [fewer_keys, fewer_bytes].into_iter().flatten() {
                let applied = apply_within(&mut store, kind.clone(), Some(limits));
                assert_eq!(applied, Err(Rejection::ReadsTooMuch), "{kind:?}, {limits:?}");
                let after = (store.reader().hash().unwrap(), store.inner.digest());
                assert_eq!(after, before, "rejected {kind:?} changed the store");
            }
            let applied = apply_within(&mut store, kind.clone(), Some(Limits { keys, bytes }));
            assert_eq!(applied, Ok(()), "{kind:?}");
        }
    }
}

#[test]
fn small_request_with_huge_response_is_rejected() {
    let mut store = TestStore::in_memory();
    let megabyte = "x".repeat(1 << 20);
    for number in 0..40 {
        store.apply(put(&format!("a{number}"), &megabyte)).unwrap();
    }
    let reads = vec![Request::RequestRange(get("a", "b")); 100];
    let mut ops = vec![Request::RequestPut(put_request("key", "value"))];
    ops.extend(reads.clone());
    let response = store.apply(txn(vec![], ops));
    assert_eq!(response, Err(Rejection::ReadsTooMuch));
    assert_eq!(contents(&store.reader(), 0).unwrap().len(), 40);
    let Kind::Txn(read_only) = txn(vec![], reads) else {
        unreachable!("`txn` returns a transaction");
    };
    let response = store.reader().txn(&Caller::default(), &read_only);
    assert_eq!(response, Err(Rejection::ReadsTooMuch));
    let in_one_range = store.apply(txn(vec![], vec![Request::RequestRange(get("a", "b"))]));
    in_one_range.expect("a single full read should be within the limits");
}

/// Every member applies a command, but only the member that received the request has to build a
/// response.
#[test]
fn values_are_read_only_for_the_waiting_client() {
    let file = corruption::File::default();
    let mut store = TestStore::new(corruption::open(&file).unwrap());
    let page = "x".repeat(4096);
    for number in 0..100 {
        store.apply(put(&format!("a{number}"), &page)).unwrap();
    }
    store.inner.flush().unwrap();
    let read = encode(txn(vec![], vec![Request::RequestRange(get("a", "b"))]));
    let position = LogId::new(store.index + 1, 1);
    let applied = store.inner.execute(position, 0, &read).unwrap();
    file.corrupt();
    let response = applied.into_response();
    assert_eq!(response, Err(Rejection::Corrupt), "values should be read lazily");
}

#[test]
fn deletion_without_prev_kv_is_unlimited() {
    let deletion = encode(Kind::DeleteRange(delete("a", "b")));
    assert_eq!(Command::decode(deletion).unwrap().limits, None);
}

/// The limits come from the log, so that all members reach the same state.
#[test]
fn command_without_limits_is_unlimited() {
    let mut store = TestStore::in_memory();
    store.apply(put("a1", "value")).unwrap();
    let read = txn(vec![], vec![Request::RequestRange(get("a", "b"))]);
    let none = Some(Limits::default());
    let rejected = apply_within(&mut store, read.clone(), none);
    assert_eq!(rejected, Err(Rejection::ReadsTooMuch));
    assert_eq!(apply_within(&mut store, read, None), Ok(()));
}
