//! Revision bumps: after a move to a new cluster, the old cluster's revisions are unreadable and
//! never reused.

use super::*;
use crate::command::RaiseRevision;

fn raise(by: u64) -> Kind {
    Kind::RaiseRevision(RaiseRevision { by })
}

/// A token carries an auth revision and is valid only if the user's password has not changed since
/// that revision.
#[test]
fn bump_invalidates_tokens_issued_after_the_backup() {
    let mut store = TestStore::in_memory();
    let ann = littleraft_api::etcdserverpb::AuthUserAddRequest {
        name: "ann".into(),
        ..Default::default()
    };
    store.apply(Kind::AddUser(ann)).unwrap();
    let later = store.reader().auth().revision + 1000;
    store.apply(raise(1)).unwrap();
    let auth = store.reader().auth();
    assert!((later..=auth.revision).contains(&auth.users[0].since));
}

#[test]
fn bump_keeps_keys_and_hides_old_revisions() {
    let dir = TempDir::new().unwrap();
    let open =
        || TestStore::new(Store::without_thread(Disk::open(&store_file(&dir)).unwrap()).unwrap());
    let mut store = open();
    store.apply(put("a", "1")).unwrap();
    store.apply(put("a", "2")).unwrap();
    store.apply(put("b", "1")).unwrap();
    let before = store.reader().revision();
    let hash = store.inner.digest();
    assert_eq!(store.apply(raise(100)), Ok(CommandResponse::RaiseRevision));

    let keys = pairs(&[("a", "2"), ("b", "1")]);
    let check = |store: &TestStore| {
        let reader = store.reader();
        assert_eq!(reader.revision(), before + 100);
        for revision in [1, before, before + 1, before + 99] {
            assert_eq!(contents(&reader, revision), Err(Rejection::Compacted));
        }
        for revision in [0, before + 100] {
            assert_eq!(contents(&reader, revision), Ok(keys.clone()));
        }
    };
    check(&store);
    assert_ne!(store.inner.digest(), hash, "bump should change the digest");

    // The same checks must pass after a flush, and for the snapshot that a new member receives.
    store.inner.flush().unwrap();
    check(&store);
    let mut other = TestStore::in_memory();
    other.inner.restore(&mut &snapshot_of(&store)[..]).unwrap();
    other.commit();
    check(&other);
    assert_eq!(other.inner.digest(), store.inner.digest());
    drop(store);
    let mut store = open();
    check(&store);
    store.apply(put("c", "1")).unwrap();
    assert_eq!(store.reader().revision(), before + 101);
    assert_eq!(contents(&store.reader(), before + 100), Ok(keys));
}

#[test]
fn bump_leaves_room_for_writes() {
    let mut store = TestStore::in_memory();
    for by in [u64::MAX, 1 << 63, (1 << 63) - 2] {
        assert_eq!(store.apply(raise(by)), Err(Rejection::FutureRevision));
    }
    assert_eq!(store.reader().revision(), 1);
    store.apply(raise(1 << 61)).unwrap();
    assert_eq!(store.apply(raise(1 << 61)), Err(Rejection::FutureRevision));
    store.apply(put("a", "1")).unwrap();
}
