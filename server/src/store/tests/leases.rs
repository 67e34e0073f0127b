//! Lease expiry and persistence.

use std::time::{Duration, UNIX_EPOCH};

use littleraft_api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};

use super::*;
use crate::command::{CheckpointLeases, ExpireLease, Lease, RaiseRevision};

const SECOND: u64 = 1_000_000_000;

pub(super) fn grant(id: i64, ttl: i64) -> Kind {
    Kind::LeaseGrant(LeaseGrantRequest { ttl, id })
}

/// Sends a lease query to the store as if it were the leader.
fn send_request(store: &Store, (term, seconds): (u64, u64), id: i64, renew: bool) -> LeaseTime {
    let ids = vec![id];
    let query = LeaseQuery { ids, renew }.encode_to_vec();
    let mut context = Context::new(0, UNIX_EPOCH + Duration::from_secs(seconds));
    context.term = term;
    let response = LeaseQueryResponse::decode(store.handle_query(&query, &context)).unwrap();
    response.times[0]
}

fn expire(id: i64) -> Kind {
    Kind::ExpireLease(ExpireLease { id, granted: 0 })
}

fn leased_put(key: &str, lease: i64) -> Kind {
    Kind::Put(PutRequest { lease, ..put_request(key, "bound") })
}

/// Returns all leases, and the keys of lease 7.
fn leases_and_keys(reader: &Reader) -> (Vec<i64>, Vec<Bytes>) {
    let keys = reader.lease(7, true).map(|(_, keys)| keys);
    (reader.leases(), keys.unwrap_or_default())
}

/// A client may choose its lease ID and reuse it.
#[test]
fn expiry_spares_a_new_lease_with_the_same_id() {
    let mut store = TestStore::in_memory();
    store.apply(grant(7, 10)).unwrap();
    let revoke = LeaseRevokeRequest { id: 7 };
    store.apply(Kind::LeaseRevoke(revoke)).unwrap();
    store.time = SECOND;
    store.apply(grant(7, 10)).unwrap();
    store.apply(expire(7)).unwrap();
    assert_eq!(leases_and_keys(&store.reader()).0, [7]);
}

#[test]
fn lease_expires_without_keep_alive() {
    let mut store = TestStore::in_memory();
    let reader = store.reader();
    store.apply(grant(7, 10)).unwrap();
    store.apply(leased_put("a", 7)).unwrap();
    assert_eq!(*reader.first_lease_deadline().borrow(), Some(10 * SECOND));

    // The lease is renewed after nine seconds, and then a new leader resets its TTL.
    reader.lead_leases(1, 0);
    assert_eq!(send_request(&store.inner, (1, 9), 7, true).remaining, 1);
    assert_eq!(send_request(&store.inner, (1, 15), 7, false).remaining, 4);
    assert_eq!(send_request(&store.inner, (2, 18), 7, false).remaining, 10);
    reader.lead_leases(2, 20 * SECOND);
    assert_eq!(reader.next_lease_deadline(), Some(28 * SECOND));
    assert!(reader.take_expired_leases(27 * SECOND, 9).is_empty());

    // The lease cannot be renewed while its expiry is pending, and becomes due again if the expiry
    // proposal is rejected.
    for _ in 0..2 {
        let expired = reader.take_expired_leases(28 * SECOND, 9);
        assert_eq!(expired.iter().map(|lease| lease.id).collect::<Vec<_>>(), [7]);
        assert_eq!(reader.next_lease_deadline(), None);
        assert!(send_request(&store.inner, (2, 28), 7, true).is_pending);
        reader.reschedule_lease(7);
    }
    let revision = reader.revision();
    store.apply(expire(7)).unwrap();
    assert_eq!(leases_and_keys(&reader), (vec![], vec![]));
    assert_eq!(contents(&reader, 0), Ok(pairs(&[])));
    assert_eq!(reader.revision(), revision + 1);
    assert_eq!(send_request(&store.inner, (2, 29), 7, true), LeaseTime::default());
    assert_eq!(store.apply(leased_put("a", 7)), Err(Rejection::LeaseNotFound));
    // Expiring a lease that no longer exists is a no-op.
    store.apply(expire(7)).unwrap();
}

#[test]
fn rejected_transaction_leaves_lease_keys_unchanged() {
    let mut store = TestStore::in_memory();
    store.apply(grant(7, 10)).unwrap();
    store.apply(leased_put("a", 7)).unwrap();
    let future = RangeRequest { revision: 99, ..all() };
    let txn = TxnRequest {
        success: vec![
            op(Request::RequestPut(put_request("a", "free"))),
            op(Request::RequestRange(future)),
        ],
        ..TxnRequest::default()
    };
    assert!(store.apply(Kind::Txn(txn)).is_err());
    assert_eq!(leases_and_keys(&store.reader()).1, ["a"]);
}

/// Returns a store with leases 7 and 8, and keys that are or were attached to them.
fn leased(store: Store) -> TestStore {
    let mut store = TestStore::new(store);
    for id in [7, 8, 9] {
        store.apply(grant(id, 10)).unwrap();
    }
    for (key, lease) in [("a", 7), ("b", 7), ("c", 7), ("d", 7), ("b", 0), ("c", 8)] {
        store.apply(leased_put(key, lease)).unwrap();
    }
    let revoke = LeaseRevokeRequest { id: 9 };
    store.apply(Kind::LeaseRevoke(revoke)).unwrap();
    store
}

fn expected() -> (Vec<i64>, Vec<Bytes>) {
    (vec![7, 8], vec!["a".into(), "d".into()])
}

#[test]
fn leases_survive_a_restart() {
    let dir = TempDir::new().unwrap();
    let open = || Store::without_thread(Disk::open(&store_file(&dir)).unwrap()).unwrap();
    let store = leased(open());
    let digest = store.inner.digest();
    store.inner.flush().unwrap();
    // Leases must survive both a restart and compaction of the file.
    drop(store);
    let mut reopened = TestStore::new(open());
    assert_eq!(leases_and_keys(&reopened.reader()), expected());
    assert_eq!(reopened.inner.digest(), digest);
    reopened.apply(compact(5)).unwrap();
    reopened.inner.flush().unwrap();
    drop(reopened);
    assert_eq!(leases_and_keys(&open().reader()), expected());
}

#[test]
fn leases_survive_snapshot_backup_and_revision_bump() {
    let store = leased(Store::in_memory().unwrap());
    let mut backup = Vec::new();
    let mut view = store.reader().view().unwrap();
    view.write_to(&mut backup).unwrap();
    for bytes in [snapshot_of(&store), backup] {
        let mut restored = TestStore::in_memory();
        restored.inner.restore(&mut &bytes[..]).unwrap();
        restored.commit();
        assert_eq!(leases_and_keys(&restored.reader()), expected());
        assert_eq!(restored.inner.digest(), store.inner.digest());
        // `recover` and `snapshot restore` bump the revision.
        let raise = Kind::RaiseRevision(RaiseRevision { by: 1000 });
        restored.apply(raise).unwrap();
        assert_eq!(leases_and_keys(&restored.reader()), expected());
        let revoke = LeaseRevokeRequest { id: 7 };
        restored.apply(Kind::LeaseRevoke(revoke)).unwrap();
        let remaining = pairs(&[("b", "bound"), ("c", "bound")]);
        assert_eq!(contents(&restored.reader(), 0), Ok(remaining));
    }
}

#[test]
fn digest_depends_on_leases() {
    let digest = |kinds: Vec<Kind>| {
        let mut store = TestStore::in_memory();
        for kind in kinds {
            store.time += SECOND;
            store.apply(kind).unwrap();
        }
        store.inner.digest()
    };
    let digests = [
        digest(vec![]),
        digest(vec![grant(7, 10)]),
        digest(vec![grant(8, 10)]),
        digest(vec![grant(7, 11)]),
        digest(vec![grant(7, 10), Kind::LeaseRevoke(LeaseRevokeRequest { id: 7 })]),
    ];
    for (at, digest) in digests.iter().enumerate() {
        assert!(!digests[..at].contains(digest), "{at}");
    }
}

#[test]
fn checkpoint_outlives_the_leader_and_delays_renewals() {
    let mut store = TestStore::in_memory();
    let reader = store.reader();
    store.apply(grant(7, 600)).unwrap();
    reader.lead_leases(2, 0);
    assert_eq!(reader.take_checkpoints(299 * SECOND, 300, 10), []);
    let leases = reader.take_checkpoints(310 * SECOND, 300, 10);
    assert!(send_request(&store.inner, (2, 310), 7, true).is_pending);
    let checkpoint = |leases| Kind::CheckpointLeases(CheckpointLeases { leases });
    store.apply(checkpoint(leases)).unwrap();

    let time = send_request(&store.inner, (3, 400), 7, true);
    assert_eq!((time.remaining, time.is_pending), (291, false));
    let cleared = Lease { remaining: 0, ..time.checkpointed.unwrap() };
    store.apply(checkpoint(vec![cleared])).unwrap();
    let time = send_request(&store.inner, (4, 500), 7, true);
    assert_eq!((time.remaining, time.checkpointed), (600, None));
}
