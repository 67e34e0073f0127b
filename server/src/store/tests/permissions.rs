//! Persistence and enforcement of users, roles and permissions.

use std::time::Duration;

use littleraft_api::authpb::Permission;
use littleraft_api::authpb::permission::Type;
use littleraft_api::etcdserverpb::{
    AuthDisableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, LeaseGrantRequest,
};
use rustix::time::{ClockId, clock_gettime};

use super::*;
use crate::command::{Auth, EnableAuth, RaiseRevision};

fn add_user(name: &str) -> Kind {
    Kind::AddUser(AuthUserAddRequest {
        name: name.into(),
        hashed_password: "hash".into(),
        ..AuthUserAddRequest::default()
    })
}

fn grant(user: &str, role: &str) -> Kind {
    Kind::GrantRole(AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
}

/// Returns a store with a root user and a user `ann` who may read the key `a`.
fn managed(store: Store) -> TestStore {
    let mut store = TestStore::new(store);
    let permission = Permission { key: "a".into(), ..Permission::default() };
    for command in [
        add_user("root"),
        add_user("ann"),
        Kind::AddRole(AuthRoleAddRequest { name: "r".into() }),
        Kind::GrantPermission(AuthRoleGrantPermissionRequest {
            name: "r".into(),
            perm: Some(permission),
        }),
        grant("root", "root"),
        grant("ann", "r"),
        Kind::EnableAuth(EnableAuth {}),
    ] {
        store.apply(command).unwrap();
    }
    store
}

fn check(store: &Store, expected: &Auth) {
    let reader = store.reader();
    let auth = reader.auth();
    assert_eq!(&*auth, expected);
    let ann = Caller { user: "ann".into(), auth_revision: auth.revision };
    let read = |key: &'static str| {
        let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
        reader.range_for(&ann, &request).map(drop)
    };
    assert_eq!(read("a"), Ok(()));
    assert_eq!(read("b"), Err(AuthRejection::Denied.into()));
}

#[test]
fn users_and_roles_survive_a_restart() {
    let dir = TempDir::new().unwrap();
    let open = || Store::without_thread(Disk::open(&store_file(&dir)).unwrap()).unwrap();
    let store = managed(open());
    let auth = store.reader().auth();
    store.inner.flush().unwrap();
    drop(store);
    check(&open(), &auth);
}

#[test]
fn auth_survives_snapshot_backup_and_revision_bump() {
    let store = managed(Store::in_memory().unwrap());
    let auth = store.reader().auth();
    let mut backup = Vec::new();
    let mut view = store.reader().view().unwrap();
    view.write_to(&mut backup).unwrap();
    for bytes in [snapshot_of(&store), backup] {
        let mut restored = TestStore::in_memory();
        restored.inner.restore(&mut &bytes[..]).unwrap();
        restored.commit();
        check(&restored.inner, &auth);
        assert_eq!(restored.inner.digest(), store.inner.digest());
        let raise = Kind::RaiseRevision(RaiseRevision { by: 1000 });
        restored.apply(raise).unwrap();
        let mut without_tokens = Auth::clone(&auth);
        without_tokens.invalidate_tokens();
        check(&restored.inner, &without_tokens);
    }
}

#[test]
fn digest_depends_on_auth_state() {
    let digest = |commands: &[Kind]| {
        let mut store = managed(Store::in_memory().unwrap());
        let root = Caller { user: "root".into(), auth_revision: store.reader().auth().revision };
        for command in commands {
            store.apply_for(&root, command.clone()).unwrap();
        }
        store.inner.digest()
    };
    let digests = [
        digest(&[]),
        digest(&[add_user("eve")]),
        digest(&[add_user("joe")]),
        digest(&[grant("ann", "root")]),
        digest(&[Kind::DisableAuth(AuthDisableRequest {})]),
    ];
    for (at, digest) in digests.iter().enumerate() {
        assert!(!digests[..at].contains(digest), "{at}");
    }
}

/// A command may be proposed before a permission is revoked but be appended to the log after the
/// revocation.
#[test]
fn permissions_are_checked_at_apply_time() {
    let mut store = managed(Store::in_memory().unwrap());
    let root = Caller { user: "root".into(), auth_revision: store.reader().auth().revision };
    assert_eq!(
        store.apply(put("a", "1")),
        Err(AuthRejection::EmptyUserName.into()),
        "anonymous write should be rejected"
    );
    assert!(store.apply_for(&root, put("a", "1")).is_ok());
    store.apply_for(&root, add_user("eve")).unwrap();
    assert_eq!(store.apply_for(&root, put("a", "2")), Err(AuthRejection::OldRevision.into()));
    assert_eq!(store.reader().revision(), 2);
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// Writing with a lease requires permission on all keys of that lease. The check must not visit the
/// keys one by one, because all other writes would be blocked in the meantime.
#[test]
fn write_to_a_lease_with_many_keys_is_fast() {
    const KEYS: u32 = 20_000;
    let mut store = TestStore::in_memory();
    let lease = LeaseGrantRequest { id: 7, ttl: 60 };
    store.apply(Kind::LeaseGrant(lease)).unwrap();
    let leased_put = |key: String| Kind::Put(PutRequest { lease: 7, ..put_request(&key, "bound") });
    for number in 0..KEYS {
        store.apply(leased_put(format!("k/{number}"))).unwrap();
    }
    let permit = |key: &'static str, range_end: &'static str| {
        Kind::GrantPermission(AuthRoleGrantPermissionRequest {
            name: "r".into(),
            perm: Some(Permission {
                perm_type: Type::Readwrite.into(),
                key: key.into(),
                range_end: range_end.into(),
            }),
        })
    };
    for command in [
        add_user("root"),
        add_user("ann"),
        Kind::AddRole(AuthRoleAddRequest { name: "r".into() }),
        permit("k/", "k/5"),
        permit("k/5", "k0"),
        permit("x", ""),
        grant("root", "root"),
        grant("ann", "r"),
        Kind::EnableAuth(EnableAuth {}),
    ] {
        store.apply(command).unwrap();
    }
    let caller =
        |name: &str| Caller { user: name.into(), auth_revision: store.reader().auth().revision };
    let ann = caller("ann");
    let root = caller("root");
    let [unchecked, checked] = [&root, &ann].map(|caller| {
        let started_at = thread_cpu_time();
        for number in 0..1000 {
            let command = leased_put(format!("k/{number}"));
            store.apply_for(caller, command).unwrap();
        }
        thread_cpu_time() - started_at
    });
    assert!(checked < 20 * unchecked, "{checked:?} and {unchecked:?}");

    store.apply_for(&root, leased_put("other".into())).unwrap();
    let denied = Err(AuthRejection::Denied.into());
    assert_eq!(store.apply_for(&ann, leased_put("k/1".into())), denied);
}

/// A replica stops if its digest differs, so a change of this value would break rolling upgrades.
#[test]
fn digest_is_stable() {
    let mut store = managed(Store::in_memory().unwrap());
    let root = Caller { user: "root".into(), auth_revision: store.reader().auth().revision };
    for command in [
        put("a", "1"),
        put("a", "2"),
        put("b", "3"),
        Kind::DeleteRange(delete("b", "")),
        super::leases::grant(7, 10),
        compact(3),
    ] {
        store.apply_for(&root, command).unwrap();
    }
    assert_eq!(store.inner.digest(), Some(1_674_190_192));
}
