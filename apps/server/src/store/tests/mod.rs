//! Store tests, which compare the store with a simple model and cover crashes, restores and
//! compactions.

pub(crate) mod corruption;
mod events;
mod keys_only;
mod leases;
mod limits;
mod model;
mod permissions;
mod range_stream;
mod revision_bump;
mod shrink;
mod staging;
mod start;

use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};
use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest,
};
use tempfile::TempDir;

use super::*;
use crate::command::{Caller, MemberAttributes};

/// A store together with its log position. Each command is its own batch unless the test uses
/// `apply_only` and `commit`.
struct TestStore {
    store: Store,
    index: u64,
    /// The timestamp of subsequent entries, in nanoseconds.
    time: u64,
}

impl TestStore {
    fn new(store: Store) -> Self {
        let index = store.last_persisted().0.index;
        Self {
            store,
            index,
            time: 0,
        }
    }

    fn in_memory() -> Self {
        Self::new(Store::in_memory().expect("in-memory store should not fail"))
    }

    fn apply_only(&mut self, kind: Kind) -> Result<CommandResponse, Rejection> {
        self.apply_command(encode(kind))
    }

    /// Applies a command on behalf of `caller`.
    fn apply_for(&mut self, caller: &Caller, kind: Kind) -> Result<CommandResponse, Rejection> {
        let answer = self.apply_command(encode_for(Some(caller.clone()), kind));
        self.commit();
        answer
    }

    fn apply_command(&mut self, command: Bytes) -> Result<CommandResponse, Rejection> {
        self.index += 1;
        let position = LogId::new(self.index, 1);
        self.store.execute(position, self.time, &command)?.answer()
    }

    fn commit(&mut self) {
        let library = LibraryState(Bytes::from(format!("members at {}", self.index)));
        self.store
            .commit(LogId::new(self.index, 1), &library)
            .expect("in-memory store should not fail");
    }

    fn apply(&mut self, kind: Kind) -> Result<CommandResponse, Rejection> {
        let answer = self.apply_only(kind);
        self.commit();
        answer
    }

    fn reader(&self) -> Reader {
        self.store.reader()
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
    Kind::Compact(CompactionRequest {
        revision,
        physical: false,
    })
}

fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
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
    let (page, _) = reader.range(&request)?;
    Ok(page
        .kvs
        .iter()
        .map(|kv| (text(&kv.key), text(&kv.value)))
        .collect())
}

fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
    expected
        .iter()
        .map(|(key, value)| ((*key).into(), (*value).into()))
        .collect()
}

fn store_file(dir: &TempDir) -> PathBuf {
    dir.path().join("store.redb")
}

#[test]
fn only_writes_increment_the_revision() {
    let mut driven = TestStore::in_memory();
    let reader = driven.reader();
    assert_eq!(reader.revision(), 1);
    driven.apply(put("a", "1")).unwrap();
    driven.apply(Kind::DeleteRange(delete("none", ""))).unwrap();
    assert_eq!(reader.revision(), 2);
    driven.apply(put("a", "2")).unwrap();
    driven.apply(Kind::DeleteRange(delete("a", ""))).unwrap();
    driven.apply(put("a", "3")).unwrap();
    assert_eq!(reader.revision(), 5);
    let (page, _) = reader.range(&all()).unwrap();
    assert_eq!((page.kvs[0].version, page.kvs[0].create_revision), (1, 5));
    assert_eq!(contents(&reader, 2), Ok(pairs(&[("a", "1")])));
    assert_eq!(contents(&reader, 3), Ok(pairs(&[("a", "2")])));
    assert_eq!(contents(&reader, 4), Ok(pairs(&[])));
    assert_eq!(contents(&reader, 6), Err(Rejection::FutureRevision));
}

#[test]
fn uncommitted_writes_are_invisible() {
    let mut driven = TestStore::in_memory();
    let reader = driven.reader();
    driven.apply(put("a", "1")).unwrap();
    driven.apply_only(put("a", "2")).unwrap();
    assert_eq!(contents(&reader, 0), Ok(pairs(&[("a", "1")])));
    driven.store.flush().unwrap();
    assert_eq!(contents(&reader, 0), Ok(pairs(&[("a", "1")])));
    driven.commit();
    assert_eq!(contents(&reader, 0), Ok(pairs(&[("a", "2")])));
}

#[test]
fn first_invalid_operation_determines_the_error() {
    let leased = Request::RequestPut(PutRequest {
        lease: 7,
        ..put_request("leased", "x")
    });
    let future = Request::RequestRange(RangeRequest {
        revision: 99,
        ..all()
    });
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
    let keep_missing = PutRequest {
        ignore_value: true,
        ..put_request("missing", "")
    };
    let leased = PutRequest {
        lease: 7,
        ..put_request("leased", "x")
    };
    let future = RangeRequest {
        revision: 99,
        ..all()
    };
    let compacted = RangeRequest {
        revision: 1,
        ..all()
    };
    let rejected = [
        (Request::RequestPut(keep_missing), Rejection::KeyNotFound),
        (Request::RequestPut(leased), Rejection::LeaseNotFound),
        (Request::RequestRange(future), Rejection::FutureRevision),
        (Request::RequestRange(compacted), Rejection::Compacted),
        (
            Request::RequestPut(put_request("", "x")),
            Rejection::EmptyKey,
        ),
        (
            Request::RequestPut(put_request("b", "x")),
            Rejection::DuplicateKey,
        ),
    ];
    for (request, rejection) in rejected {
        for nested in [false, true] {
            let mut driven = TestStore::in_memory();
            driven.apply(put("a", "1")).unwrap();
            driven.apply(put("a", "2")).unwrap();
            driven.apply(compact(3)).unwrap();
            let hash = driven.reader().hash().unwrap();
            let digest = driven.store.digest();
            let last = if nested {
                let success = vec![op(request.clone())];
                op(Request::RequestTxn(TxnRequest {
                    success,
                    ..TxnRequest::default()
                }))
            } else {
                op(request.clone())
            };
            let success = vec![
                op(Request::RequestPut(put_request("b", "1"))),
                op(Request::RequestDeleteRange(delete("a", ""))),
                last,
            ];
            let txn = TxnRequest {
                success,
                ..TxnRequest::default()
            };
            assert_eq!(driven.apply(Kind::Txn(txn)), Err(rejection));
            assert_eq!(contents(&driven.reader(), 0), Ok(pairs(&[("a", "2")])));
            assert_eq!(driven.reader().revision(), 3);
            assert_eq!(
                (driven.reader().hash().unwrap(), driven.store.digest()),
                (hash, digest)
            );
        }
    }
}

#[test]
fn operations_see_earlier_writes_but_compares_do_not() {
    let mut driven = TestStore::in_memory();
    driven.apply(put("a", "old")).unwrap();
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
    let Ok(CommandResponse::Txn(response)) = driven.apply(Kind::Txn(txn)) else {
        panic!("refused");
    };
    let text = format!("{response:?}");
    assert!(
        text.contains("count: 1") && text.contains("b\"new\"") && !text.contains("old"),
        "{text}"
    );
    assert_eq!(driven.reader().revision(), 3);
}

#[test]
fn missing_key_compares_as_zero_except_by_value() {
    let driven = TestStore::in_memory();
    let holds = |target: CompareTarget, result: CompareResult| {
        let compare = Compare {
            key: Bytes::from_static(b"missing"),
            target: target as i32,
            result: result as i32,
            ..Compare::default()
        };
        let compare = vec![compare];
        let txn = TxnRequest {
            compare,
            ..TxnRequest::default()
        };
        driven
            .reader()
            .txn(&Caller::default(), &txn)
            .unwrap()
            .succeeded
    };
    assert!(holds(CompareTarget::Create, CompareResult::Equal));
    assert!(!holds(CompareTarget::Mod, CompareResult::Greater));
    assert!(!holds(CompareTarget::Value, CompareResult::Equal));
    assert!(!holds(CompareTarget::Value, CompareResult::NotEqual));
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
                let mut driven = TestStore::new(corruption::open(&file).unwrap());
                for (n, command) in commands[..crash_at].iter().enumerate() {
                    drop(driven.apply(command.clone()));
                    if n % flush_every == 0 {
                        driven.store.flush().unwrap();
                    }
                }
                // Without its thread, the store drops unflushed data, which simulates a crash.
            }
            let mut driven = TestStore::new(corruption::open(&file).unwrap());
            let (position, library) = driven.store.last_persisted();
            if position.index > 0 {
                assert_eq!(
                    library.0,
                    Bytes::from(format!("members at {}", position.index))
                );
            }
            let replayed = usize::try_from(position.index).unwrap();
            assert!(replayed <= crash_at);
            for command in &commands[replayed..] {
                drop(driven.apply(command.clone()));
            }
            assert_eq!(
                driven.reader().hash().unwrap(),
                expected,
                "crash at {crash_at}, replay from {replayed}"
            );
            assert_eq!(driven.store.digest(), undisturbed.store.digest());
        }
    }
}

/// Cleanup of the second compaction must start without another write to trigger it, because a
/// caller may be waiting for that cleanup.
#[test]
fn compaction_during_cleanup_is_also_cleaned_up() {
    let mut driven = TestStore::in_memory();
    for write in 0..4_000 {
        let key = format!("key{}", write % 1_000);
        driven.apply(put(&key, "x")).unwrap();
    }
    driven.apply(compact(3_000)).unwrap();
    let is_more = maintenance::round(driven.store.shared()).unwrap();
    assert!(is_more, "cleanup should take several steps");
    driven.apply(compact(3_500)).unwrap();
    driven.store.flush().unwrap();
    assert_eq!(driven.reader().cleaned(), 3_500);
}

#[test]
fn compaction_cleanup_resumes_after_a_crash() {
    let folder = TempDir::new().unwrap();
    let mut driven =
        TestStore::new(Store::without_thread(Disk::open(&store_file(&folder)).unwrap()).unwrap());
    for n in 0..50 {
        driven.apply(put("same", &n.to_string())).unwrap();
    }
    driven.apply(Kind::DeleteRange(delete("same", ""))).unwrap();
    driven.apply(put("other", "x")).unwrap();
    driven.store.flush().unwrap();
    driven.apply(compact(53)).unwrap();
    assert_eq!(driven.apply(compact(53)), Err(Rejection::Compacted));
    assert_eq!(driven.apply(compact(54)), Err(Rejection::FutureRevision));
    maintenance::flush(driven.store.shared()).unwrap();
    drop(driven);

    let driven =
        TestStore::new(Store::without_thread(Disk::open(&store_file(&folder)).unwrap()).unwrap());
    let reader = driven.reader();
    assert_eq!(contents(&reader, 52), Err(Rejection::Compacted));
    let before = reader.bytes();
    let hash = reader.hash().unwrap();
    driven.store.flush().unwrap();
    assert_eq!(reader.cleaned(), 53);
    assert!(reader.bytes() < before / 20);
    assert_eq!(reader.hash().unwrap(), hash);
    let view = driven.store.shared().disk.view().unwrap();
    let left: Vec<Bytes> = view
        .records()
        .unwrap()
        .map(|record| record.unwrap().1.key)
        .collect();
    assert_eq!(left, [Bytes::from_static(b"other")]);
}

fn snapshot_of(driven: &TestStore) -> Vec<u8> {
    let mut bytes = Vec::new();
    driven
        .store
        .snapshot()
        .unwrap()
        .write_to(&mut bytes)
        .unwrap();
    bytes
}

#[test]
fn member_attributes_survive_restart_and_snapshot() {
    let said = MemberAttributes {
        id: 7,
        name: "seven".into(),
        client_urls: vec!["http://h:1".into()],
        ..MemberAttributes::default()
    };
    let folder = TempDir::new().unwrap();
    let mut driven =
        TestStore::new(Store::without_thread(Disk::open(&store_file(&folder)).unwrap()).unwrap());
    let revision = driven.store.reader().revision();
    let answer = driven.apply(Kind::Attributes(said.clone()));
    assert_eq!(answer, Ok(CommandResponse::Attributes));
    assert_eq!(driven.store.reader().revision(), revision);
    let expected: Attributes = [(7, said)].into();
    let bytes = snapshot_of(&driven);
    driven.store.flush().unwrap();
    drop(driven);
    let again = Store::without_thread(Disk::open(&store_file(&folder)).unwrap()).unwrap();
    assert_eq!(*again.reader().attributes(), expected);
    let mut other = Store::in_memory().unwrap();
    other.restore(&mut &bytes[..]).unwrap();
    other
        .commit(LogId::new(1, 1), &LibraryState::default())
        .unwrap();
    assert_eq!(*other.reader().attributes(), expected);
}

#[test]
fn snapshot_is_consistent_under_concurrent_writes() {
    for flush_before in [false, true] {
        let mut driven = TestStore::in_memory();
        driven.apply(put("a", "1")).unwrap();
        if flush_before {
            driven.store.flush().unwrap();
        }
        driven.apply(put("b", "1")).unwrap();
        let hash = driven.reader().hash().unwrap();
        let mut view = driven.store.snapshot().unwrap();
        driven.apply(put("a", "2")).unwrap();
        driven.store.flush().unwrap();
        let mut bytes = Vec::new();
        view.write_to(&mut bytes).unwrap();

        let mut other = TestStore::in_memory();
        other.apply(put("z", "gone after the restore")).unwrap();
        other.store.restore(&mut &bytes[..]).unwrap();
        other.commit();
        assert_eq!(other.reader().hash().unwrap(), hash);
        assert_eq!(
            contents(&other.reader(), 0),
            Ok(pairs(&[("a", "1"), ("b", "1")]))
        );
        other.apply(put("a", "2")).unwrap();
        assert_eq!(other.store.digest(), driven.store.digest());
    }
}

#[test]
fn reads_continue_while_a_snapshot_is_synced() {
    let mut source = TestStore::in_memory();
    source.apply(put("new", "1")).unwrap();
    let snapshot = snapshot_of(&source);
    let file = corruption::File::default();
    let mut driven = TestStore::new(corruption::open(&file).unwrap());
    driven.apply(put("old", "1")).unwrap();
    driven.store.flush().unwrap();
    let reader = driven.reader();
    driven.store.restore(&mut &snapshot[..]).unwrap();
    let held = file.flush.lock();
    let flushes = file.flushes();
    let restored = thread::spawn(move || driven.commit());
    while file.flushes() == flushes {
        thread::yield_now();
    }
    let (answer, answered) = channel();
    let during = reader.clone();
    thread::spawn(move || answer.send(contents(&during, 0)));
    let read = answered.recv_timeout(Duration::from_secs(20));
    assert_eq!(
        read.expect("read should not block"),
        Ok(pairs(&[("old", "1")]))
    );
    drop(held);
    restored.join().unwrap();
    assert_eq!(contents(&reader, 0), Ok(pairs(&[("new", "1")])));
}

/// A snapshot must be installed atomically.
#[test]
fn crash_during_restore_keeps_the_old_state() {
    let file = corruption::File::default();
    let mut source = TestStore::in_memory();
    for n in 0..20 {
        source.apply(put(&format!("new{n}"), "value")).unwrap();
    }
    let bytes = snapshot_of(&source);
    let open = || TestStore::new(corruption::open(&file).unwrap());
    let mut driven = open();
    driven.apply(put("old", "1")).unwrap();
    driven.store.flush().unwrap();
    let hash = driven.reader().hash().unwrap();
    drop(driven);
    for cut in 0..bytes.len() {
        let mut driven = open();
        assert!(
            driven.store.restore(&mut &bytes[..cut]).is_err(),
            "truncated at {cut}"
        );
        assert_eq!(driven.reader().hash().unwrap(), hash);
        if cut % 64 == 0 {
            let mut flipped = bytes.clone();
            flipped[cut] ^= 1;
            assert!(
                driven.store.restore(&mut &flipped[..]).is_err(),
                "flipped at {cut}"
            );
        }
    }
    let mut driven = open();
    driven.store.restore(&mut &bytes[..]).unwrap();
    drop(driven);
    let mut driven = open();
    assert_eq!(
        driven.reader().hash().unwrap(),
        hash,
        "uncommitted restore should have no effect"
    );
    driven.store.restore(&mut &bytes[..]).unwrap();
    driven.index = 77;
    driven.commit();
    drop(driven);
    let driven = open();
    assert_eq!(
        driven.reader().hash().unwrap(),
        source.reader().hash().unwrap()
    );
    assert_eq!(driven.store.last_persisted().0, LogId::new(77, 1));
}

#[test]
fn store_in_use_cannot_be_opened() {
    let folder = TempDir::new().unwrap();
    let _store = Store::open(&store_file(&folder)).unwrap();
    let error = Store::open(&store_file(&folder)).map(drop).unwrap_err();
    assert!(matches!(error, StoreError::InUse { .. }), "{error}");
}

#[test]
fn maintenance_thread_flushes_on_shutdown() {
    let folder = TempDir::new().unwrap();
    let mut driven = TestStore::new(Store::open(&store_file(&folder)).unwrap());
    driven.apply(put("a", "1")).unwrap();
    drop(driven);
    let driven = TestStore::new(Store::open(&store_file(&folder)).unwrap());
    assert_eq!(contents(&driven.reader(), 0), Ok(pairs(&[("a", "1")])));
    assert_eq!(driven.index, 1);
}

#[test]
fn unknown_command_stops_the_replica() {
    let mut driven = TestStore::in_memory();
    let garbage = Bytes::from_static(&[0xff; 3]);
    let answer = driven.store.execute(LogId::new(1, 1), 0, &garbage);
    assert_eq!(answer.map(drop), Err(Rejection::Corrupt));
    let error: io::Error = driven
        .store
        .commit(LogId::new(1, 1), &LibraryState::default())
        .unwrap_err();
    assert!(error.to_string().contains("1@1"), "{error}");
}

/// Long scans must not overlap, because a write has to wait for all index scans in progress.
#[test]
fn long_scans_run_one_at_a_time() {
    let mut driven = TestStore::in_memory();
    for number in 0..scans::LONG_READ_KEYS {
        let put = put(&format!("many/{number}"), "value");
        driven.apply(put).expect("put should succeed");
    }
    let shared = &driven.store.reader.shared;
    let range = |end| KeyRange { key: b"many/", end };
    let long = shared.turn(&[range(b"many0")]);
    assert!(long.is_some());
    assert!(
        shared.long_scans.not_before.is_locked(),
        "other long scans should wait"
    );
    assert!(
        shared.turn(&[range(b"many/1")]).is_none(),
        "a short scan should not wait"
    );
}

#[test]
fn txn_ranges_include_compares_and_nested_txns() {
    let nested = TxnRequest {
        compare: vec![Compare {
            key: "a".into(),
            ..Compare::default()
        }],
        failure: vec![op(Request::RequestRange(all()))],
        ..TxnRequest::default()
    };
    let txn = TxnRequest {
        success: vec![op(Request::RequestTxn(nested))],
        ..TxnRequest::default()
    };
    let ends: Vec<&[u8]> = scans::ranges(&txn).iter().map(|range| range.end).collect();
    assert_eq!(ends, [&b""[..], &all().range_end]);
}

/// Waiting must not occupy a blocking thread, because the pool has only a few hundred threads and
/// reads need them.
#[tokio::test]
async fn waiting_for_compaction_uses_no_thread() {
    let folder = TempDir::new().unwrap();
    let mut driven = TestStore::new(Store::open(&store_file(&folder)).unwrap());
    let reader = driven.reader();
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..1000 {
        let reader = reader.clone();
        waiting.spawn(async move { reader.wait_cleaned(2).await });
    }
    tokio::task::yield_now().await;
    driven.apply(put("a", "old")).unwrap();
    driven.apply(put("a", "new")).unwrap();
    driven.apply(compact(2)).unwrap();
    assert!(waiting.join_all().await.iter().all(|done| *done));
}
