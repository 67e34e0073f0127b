//! Store tests, which compare the store with a simple model and cover crashes, restores and
//! compactions.

pub(crate) mod corruption;
mod defragment;
mod events;
mod keys_only;
mod leases;
mod limits;
mod model;
mod permissions;
mod range_stream;
mod revision_bump;
mod snapshots;
mod staging;
mod startup;

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};
use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use tempfile::TempDir;

use super::*;
use crate::command::Caller;
use crate::store::index::KeyRange;

/// A store together with its log position. Each command is its own batch unless the test uses
/// `apply_only` and `commit`.
struct TestStore {
    inner: Store,
    index: u64,
    /// The timestamp of subsequent entries, in nanoseconds.
    time: u64,
}

impl TestStore {
    fn new(store: Store) -> Self {
        let index = store.last_persisted().unwrap_or_default().0.index;
        Self { inner: store, index, time: 0 }
    }

    fn in_memory() -> Self {
        Self::new(Store::in_memory().expect("in-memory store should not fail"))
    }

    fn apply_only(&mut self, kind: Kind) -> Result<CommandResponse, Rejection> {
        self.apply_command(encode(kind))
    }

    /// Applies a command on behalf of `caller`.
    fn apply_for(&mut self, caller: &Caller, kind: Kind) -> Result<CommandResponse, Rejection> {
        let response = self.apply_command(encode_for(Some(caller.clone()), kind));
        self.commit();
        response
    }

    fn apply_command(&mut self, command: Bytes) -> Result<CommandResponse, Rejection> {
        self.index += 1;
        let position = LogId::new(self.index, 1);
        self.inner.execute(position, self.time, &command)?.into_response()
    }

    fn commit(&mut self) {
        let library = LibraryState(Bytes::from(format!("members at {}", self.index)));
        self.inner
            .commit(LogId::new(self.index, 1), &library)
            .expect("in-memory store should not fail");
    }

    fn apply(&mut self, kind: Kind) -> Result<CommandResponse, Rejection> {
        let response = self.apply_only(kind);
        self.commit();
        response
    }

    fn reader(&self) -> Reader {
        self.inner.reader()
    }
}

fn put(key: &str, value: &str) -> Kind {
    Kind::Put(put_request(key, value))
}

fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: Bytes::from(key.to_owned()),
        value: Bytes::from(value.to_owned()),
        ..PutRequest::default()
    }
}

fn delete(key: &str, end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: Bytes::from(key.to_owned()),
        range_end: Bytes::from(end.to_owned()),
        ..DeleteRangeRequest::default()
    }
}

fn compact(revision: i64) -> Kind {
    Kind::Compact(CompactionRequest { revision, physical: false })
}

fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn all() -> RangeRequest {
    RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        ..RangeRequest::default()
    }
}

fn contents(reader: &Reader, revision: i64) -> Result<Vec<(String, String)>, Rejection> {
    let request = RangeRequest { revision, ..all() };
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let (result, _) = reader.range(&request)?;
    Ok(result.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect())
}

fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
    expected.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()
}

fn store_file(dir: &TempDir) -> PathBuf {
    dir.path().join("store.redb")
}

#[test]
fn only_writes_increment_the_revision() {
    let mut store = TestStore::in_memory();
    let reader = store.reader();
    assert_eq!(reader.revision(), 1);
    store.apply(put("a", "1")).unwrap();
    store.apply(Kind::DeleteRange(delete("none", ""))).unwrap();
    assert_eq!(reader.revision(), 2);
    store.apply(put("a", "2")).unwrap();
    store.apply(Kind::DeleteRange(delete("a", ""))).unwrap();
    store.apply(put("a", "3")).unwrap();
    assert_eq!(reader.revision(), 5);
    let (result, _) = reader.range(&all()).unwrap();
    assert_eq!((result.kvs[0].version, result.kvs[0].create_revision), (1, 5));
    assert_eq!(contents(&reader, 2), Ok(pairs(&[("a", "1")])));
    assert_eq!(contents(&reader, 3), Ok(pairs(&[("a", "2")])));
    assert_eq!(contents(&reader, 4), Ok(pairs(&[])));
    assert_eq!(contents(&reader, 6), Err(Rejection::FutureRevision));
}

#[test]
fn uncommitted_writes_are_invisible() {
    let mut store = TestStore::in_memory();
    let reader = store.reader();
    store.apply(put("a", "1")).unwrap();
    store.apply_only(put("a", "2")).unwrap();
    assert_eq!(contents(&reader, 0), Ok(pairs(&[("a", "1")])));
    store.inner.flush().unwrap();
    assert_eq!(contents(&reader, 0), Ok(pairs(&[("a", "1")])));
    store.commit();
    assert_eq!(contents(&reader, 0), Ok(pairs(&[("a", "2")])));
}

#[test]
fn first_invalid_operation_determines_the_error() {
    let leased = Request::RequestPut(PutRequest { lease: 7, ..put_request("leased", "x") });
    let future = Request::RequestRange(RangeRequest { revision: 99, ..all() });
    for (requests, rejection) in [
        ([&leased, &future], Rejection::LeaseNotFound),
        ([&future, &leased], Rejection::FutureRevision),
    ] {
        let txn = Kind::Txn(TxnRequest {
            success: requests.map(|request| op(request.clone())).into(),
            ..TxnRequest::default()
        });
        assert_eq!(TestStore::in_memory().apply(txn), Err(rejection));
    }
}

/// The last operation of each transaction is rejected, so the earlier ones must have no effect.
#[test]
fn rejected_transaction_changes_nothing() {
    let keep_missing = PutRequest { ignore_value: true, ..put_request("missing", "") };
    let leased = PutRequest { lease: 7, ..put_request("leased", "x") };
    let future = RangeRequest { revision: 99, ..all() };
    let compacted = RangeRequest { revision: 1, ..all() };
    let rejected = [
        (Request::RequestPut(keep_missing), Rejection::KeyNotFound),
        (Request::RequestPut(leased), Rejection::LeaseNotFound),
        (Request::RequestRange(future), Rejection::FutureRevision),
        (Request::RequestRange(compacted), Rejection::Compacted),
        (Request::RequestPut(put_request("", "x")), Rejection::EmptyKey),
        (Request::RequestPut(put_request("b", "x")), Rejection::DuplicateKey),
    ];
    for (request, rejection) in rejected {
        for nested in [false, true] {
            let mut store = TestStore::in_memory();
            store.apply(put("a", "1")).unwrap();
            store.apply(put("a", "2")).unwrap();
            store.apply(compact(3)).unwrap();
            let hash = store.reader().hash().unwrap();
            let digest = store.inner.digest();
            let last = if nested {
                let success = vec![op(request.clone())];
                op(Request::RequestTxn(TxnRequest { success, ..TxnRequest::default() }))
            } else {
                op(request.clone())
            };
            let success = vec![
                op(Request::RequestPut(put_request("b", "1"))),
                op(Request::RequestDeleteRange(delete("a", ""))),
                last,
            ];
            let txn = TxnRequest { success, ..TxnRequest::default() };
            assert_eq!(store.apply(Kind::Txn(txn)), Err(rejection));
            assert_eq!(contents(&store.reader(), 0), Ok(pairs(&[("a", "2")])));
            assert_eq!(store.reader().revision(), 3);
            assert_eq!((store.reader().hash().unwrap(), store.inner.digest()), (hash, digest));
        }
    }
}

#[test]
fn operations_see_earlier_writes_but_compares_do_not() {
    let mut store = TestStore::in_memory();
    store.apply(put("a", "old")).unwrap();
    let is_new = Compare {
        key: Bytes::from_static(b"b"),
        target: CompareTarget::Version as i32,
        result: CompareResult::Equal as i32,
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    };
    let nested = TxnRequest {
        compare: vec![is_new],
        success: vec![op(Request::RequestRange(all()))],
        failure: vec![],
    };
    let txn = TxnRequest {
        success: vec![
            op(Request::RequestDeleteRange(delete("a", ""))),
            op(Request::RequestPut(put_request("b", "new"))),
            op(Request::RequestTxn(nested)),
        ],
        ..TxnRequest::default()
    };
    let Ok(CommandResponse::Txn(response)) = store.apply(Kind::Txn(txn)) else {
        panic!("transaction should succeed");
    };
    let text = format!("{response:?}");
    assert!(
        text.contains("count: 1") && text.contains("b\"new\"") && !text.contains("old"),
        "{text}"
    );
    assert_eq!(store.reader().revision(), 3);
}

#[test]
fn missing_key_compares_as_zero_except_by_value() {
    let store = TestStore::in_memory();
    let evaluate = |target: CompareTarget, result: CompareResult| {
        let compare = Compare {
            key: Bytes::from_static(b"missing"),
            target: target as i32,
            result: result as i32,
            ..Compare::default()
        };
        let compare = vec![compare];
        let txn = TxnRequest { compare, ..TxnRequest::default() };
        store.reader().txn(&Caller::default(), &txn).unwrap().succeeded
    };
    assert!(evaluate(CompareTarget::Create, CompareResult::Equal));
    assert!(!evaluate(CompareTarget::Mod, CompareResult::Greater));
    assert!(!evaluate(CompareTarget::Value, CompareResult::Equal));
    assert!(!evaluate(CompareTarget::Value, CompareResult::NotEqual));
}

/// The data, the applied position and the library's state must be consistent with each other after
/// any crash.
#[test]
fn log_replay_restores_state_after_any_crash() {
    let commands: Vec<Kind> = (0..40)
        .map(|n| match n % 8 {
            6 => Kind::DeleteRange(delete(&format!("k{}", n % 5), "")),
            7 => compact(n - 4),
            _ => put(&format!("k{}", n % 5), &format!("v{n}")),
        })
        .collect();
    let mut undisturbed = TestStore::in_memory();
    for command in &commands {
        drop(undisturbed.apply(command.clone()));
    }
    let expected = undisturbed.reader().hash().unwrap();
    for crash_at in 0..commands.len() {
        for flush_every in [1, 3, 100] {
            let file = corruption::File::default();
            {
                let mut store = TestStore::new(corruption::open(&file).unwrap());
                for (n, command) in commands[..crash_at].iter().enumerate() {
                    drop(store.apply(command.clone()));
                    if n % flush_every == 0 {
                        store.inner.flush().unwrap();
                    }
                }
                // Without its thread, the store drops unflushed data, which simulates a crash.
            }
            let mut store = TestStore::new(corruption::open(&file).unwrap());
            let (position, library) = store.inner.last_persisted().unwrap_or_default();
            if position.index > 0 {
                assert_eq!(library.0, Bytes::from(format!("members at {}", position.index)));
            }
            let replayed = usize::try_from(position.index).unwrap();
            assert!(replayed <= crash_at);
            for command in &commands[replayed..] {
                drop(store.apply(command.clone()));
            }
            assert_eq!(
                store.reader().hash().unwrap(),
                expected,
                "crash at {crash_at}, replay from {replayed}"
            );
            assert_eq!(store.inner.digest(), undisturbed.inner.digest());
        }
    }
}

/// Cleanup of the second compaction must start without another write to trigger it, because a
/// caller may be waiting for that cleanup.
#[test]
fn compaction_during_cleanup_is_also_cleaned_up() {
    let mut store = TestStore::in_memory();
    for write in 0..4_000 {
        let key = format!("key{}", write % 1_000);
        store.apply(put(&key, "x")).unwrap();
    }
    store.apply(compact(3_000)).unwrap();
    let is_more = maintenance::run_round(store.inner.shared()).unwrap();
    assert!(is_more, "cleanup should take several steps");
    store.apply(compact(3_500)).unwrap();
    store.inner.flush().unwrap();
    assert_eq!(store.reader().cleaned_revision(), 3_500);
}

#[test]
fn compaction_cleanup_resumes_after_a_crash() {
    let dir = TempDir::new().unwrap();
    let mut store =
        TestStore::new(Store::without_thread(Disk::open(&store_file(&dir)).unwrap()).unwrap());
    for n in 0..50 {
        store.apply(put("same", &n.to_string())).unwrap();
    }
    store.apply(Kind::DeleteRange(delete("same", ""))).unwrap();
    store.apply(put("other", "x")).unwrap();
    store.inner.flush().unwrap();
    store.apply(compact(53)).unwrap();
    assert_eq!(store.apply(compact(53)), Err(Rejection::Compacted));
    assert_eq!(store.apply(compact(54)), Err(Rejection::FutureRevision));
    maintenance::flush(store.inner.shared()).unwrap();
    drop(store);

    let store =
        TestStore::new(Store::without_thread(Disk::open(&store_file(&dir)).unwrap()).unwrap());
    let reader = store.reader();
    assert_eq!(contents(&reader, 52), Err(Rejection::Compacted));
    let before = reader.bytes();
    let hash = reader.hash().unwrap();
    store.inner.flush().unwrap();
    assert_eq!(reader.cleaned_revision(), 53);
    assert!(reader.bytes() < before / 20);
    assert_eq!(reader.hash().unwrap(), hash);
    let view = store.inner.shared().disk.view().unwrap();
    let remaining: Vec<Bytes> =
        view.records().unwrap().map(|record| record.unwrap().1.key).collect();
    assert_eq!(remaining, [Bytes::from_static(b"other")]);
}

fn snapshot_of(store: &TestStore) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.inner.snapshot().unwrap().write_to(&mut bytes).unwrap();
    bytes
}

#[test]
fn store_in_use_cannot_be_opened() {
    let dir = TempDir::new().unwrap();
    let _store = Store::open(&store_file(&dir)).unwrap();
    let error = Store::open(&store_file(&dir)).map(drop).unwrap_err();
    assert!(matches!(error, StoreError::InUse { .. }), "{error}");
}

#[test]
fn maintenance_thread_flushes_on_shutdown() {
    let dir = TempDir::new().unwrap();
    let mut store = TestStore::new(Store::open(&store_file(&dir)).unwrap());
    store.apply(put("a", "1")).unwrap();
    drop(store);
    let store = TestStore::new(Store::open(&store_file(&dir)).unwrap());
    assert_eq!(contents(&store.reader(), 0), Ok(pairs(&[("a", "1")])));
    assert_eq!(store.index, 1);
}

#[test]
fn unknown_command_stops_the_replica() {
    let mut store = TestStore::in_memory();
    let garbage = Bytes::from_static(&[0xff; 3]);
    let response = store.inner.execute(LogId::new(1, 1), 0, &garbage);
    assert_eq!(response.map(drop), Err(Rejection::Corrupt));
    let error: io::Error =
        store.inner.commit(LogId::new(1, 1), &LibraryState::default()).unwrap_err();
    assert!(error.to_string().contains("1@1"), "{error}");
}

/// Protobuf decodes an operation of a newer version as an empty one.
#[test]
fn unknown_operation_of_a_transaction_stops_the_replica() {
    let unknown = TxnRequest { failure: vec![RequestOp { request: None }], ..Default::default() };
    let op = RequestOp { request: Some(Request::RequestTxn(unknown.clone())) };
    let nested = TxnRequest { success: vec![op], ..Default::default() };
    for command in [unknown, nested].map(Kind::Txn) {
        let mut store = TestStore::in_memory();
        assert_eq!(store.apply_only(command).map(drop), Err(Rejection::Corrupt));
        let error = store.inner.commit(LogId::new(1, 1), &LibraryState::default()).unwrap_err();
        assert!(error.to_string().contains("unrecognized operation"), "{error}");
    }
}

/// Long scans must not overlap, because a write has to wait for all index scans in progress.
#[test]
fn long_scans_run_one_at_a_time() {
    let mut store = TestStore::in_memory();
    for number in 0..scans::LONG_READ_KEYS {
        let put = put(&format!("many/{number}"), "value");
        store.apply(put).expect("put should succeed");
    }
    let shared = &store.inner.reader.shared;
    let range = |end| KeyRange { key: b"many/", end };
    let long = shared.scan_permit(&[range(b"many0")]);
    assert!(long.is_some());
    assert!(shared.long_scans.not_before.is_locked(), "other long scans should wait");
    assert!(shared.scan_permit(&[range(b"many/1")]).is_none(), "a short scan should not wait");
}

#[test]
fn txn_ranges_include_compares_and_nested_txns() {
    let nested = TxnRequest {
        compare: vec![Compare { key: "a".into(), ..Compare::default() }],
        failure: vec![op(Request::RequestRange(all()))],
        ..TxnRequest::default()
    };
    let txn =
        TxnRequest { success: vec![op(Request::RequestTxn(nested))], ..TxnRequest::default() };
    let ends: Vec<&[u8]> = scans::ranges(&txn).iter().map(|range| range.end).collect();
    assert_eq!(ends, [&b""[..], &all().range_end]);
}

/// Waiting must not occupy a blocking thread, because the pool has only a few hundred threads and
/// reads need them.
#[tokio::test]
async fn waiting_for_compaction_uses_no_thread() {
    let dir = TempDir::new().unwrap();
    let mut store = TestStore::new(Store::open(&store_file(&dir)).unwrap());
    let reader = store.reader();
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..1000 {
        let reader = reader.clone();
        waiting.spawn(async move { reader.wait_cleaned(2).await });
    }
    tokio::task::yield_now().await;
    store.apply(put("a", "old")).unwrap();
    store.apply(put("a", "new")).unwrap();
    store.apply(compact(2)).unwrap();
    assert!(waiting.join_all().await.iter().all(|done| *done));
}
