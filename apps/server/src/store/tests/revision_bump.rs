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
    let mut driven = TestStore::in_memory();
    let ann = littleraft_api::etcdserverpb::AuthUserAddRequest {
        name: "ann".into(),
        ..Default::default()
    };
    driven.apply(Kind::AddUser(ann)).unwrap();
    let later = driven.reader().auth().revision + 1000;
    driven.apply(raise(1)).unwrap();
    let auth = driven.reader().auth();
    assert!((later..=auth.revision).contains(&auth.users[0].since));
}

#[test]
fn bump_keeps_keys_and_hides_old_revisions() {
    let folder = TempDir::new().unwrap();
    let open = || {
        TestStore::new(Store::without_thread(Disk::open(&store_file(&folder)).unwrap()).unwrap())
    };
    let mut driven = open();
    driven.apply(put("a", "1")).unwrap();
    driven.apply(put("a", "2")).unwrap();
    driven.apply(put("b", "1")).unwrap();
    let before = driven.reader().revision();
    let hash = driven.store.digest();
    assert_eq!(driven.apply(raise(100)), Ok(CommandResponse::RaiseRevision));

    let keys = pairs(&[("a", "2"), ("b", "1")]);
    let check = |driven: &TestStore| {
        let reader = driven.reader();
        assert_eq!(reader.revision(), before + 100);
        for revision in [1, before, before + 1, before + 99] {
            assert_eq!(contents(&reader, revision), Err(Rejection::Compacted));
        }
        for revision in [0, before + 100] {
            assert_eq!(contents(&reader, revision), Ok(keys.clone()));
        }
    };
    check(&driven);
    assert_ne!(driven.store.digest(), hash, "bump should change the digest");

    // The same checks must pass after a flush, and for the snapshot that a new member receives.
    driven.store.flush().unwrap();
    check(&driven);
    let mut other = TestStore::in_memory();
    other.store.restore(&mut &snapshot_of(&driven)[..]).unwrap();
    other.commit();
    check(&other);
    assert_eq!(other.store.digest(), driven.store.digest());
    drop(driven);
    let mut driven = open();
    check(&driven);
    driven.apply(put("c", "1")).unwrap();
    assert_eq!(driven.reader().revision(), before + 101);
    assert_eq!(contents(&driven.reader(), before + 100), Ok(keys));
}

#[test]
fn bump_leaves_room_for_writes() {
    let mut driven = TestStore::in_memory();
    for by in [u64::MAX, 1 << 63, (1 << 63) - 2] {
        assert_eq!(driven.apply(raise(by)), Err(Rejection::FutureRevision));
    }
    assert_eq!(driven.reader().revision(), 1);
    driven.apply(raise(1 << 61)).unwrap();
    assert_eq!(driven.apply(raise(1 << 61)), Err(Rejection::FutureRevision));
    driven.apply(put("a", "1")).unwrap();
}
