//! Round trips through etcd's snapshot format, and rejection of corrupt files.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot as _};
use littleraft_api::authpb::Permission;
use littleraft_api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest,
};
use littleraft_server::backup::etcd::{Snapshot, write};
use littleraft_server::backup::{Backup, BackupArgs};
use littleraft_server::command::EnableAuth;
use littleraft_server::command::command::Kind;
use littleraft_server::store::{Record, Revision, SnapshotReader, Store, encode};
use tempfile::TempDir;

use crate::common::temp_dir;

const PAGE_BYTES: usize = 4096;
const HASH_BYTES: usize = 32;

/// Returns a snapshot of a store with every kind of record and `keys` keys whose values have
/// `value_bytes` bytes.
fn store(keys: usize, value_bytes: usize) -> Vec<u8> {
    let mut store = Store::in_memory().expect("in-memory store should not fail");
    let put = |number: usize| {
        Kind::Put(PutRequest {
            key: format!("key{number}").into(),
            value: vec![b'x'; value_bytes].into(),
            lease: [-5, 7, 0][number % 3],
            ..PutRequest::default()
        })
    };
    let grant = |id| Kind::LeaseGrant(LeaseGrantRequest { id, ttl: 60 });
    let mut commands = vec![grant(7), grant(-5)];
    commands.extend((0..keys).map(put));
    commands.extend([
        Kind::DeleteRange(DeleteRangeRequest {
            key: "key1".into(),
            range_end: "key2".into(),
            ..DeleteRangeRequest::default()
        }),
        put(1),
        Kind::Compact(CompactionRequest { revision: 3, physical: false }),
        Kind::AddUser(AuthUserAddRequest {
            name: "root".into(),
            hashed_password: "hash".into(),
            ..AuthUserAddRequest::default()
        }),
        Kind::AddRole(AuthRoleAddRequest { name: "role".into() }),
        Kind::GrantPermission(AuthRoleGrantPermissionRequest {
            name: "role".into(),
            perm: Some(Permission { key: "a".into(), ..Permission::default() }),
        }),
        Kind::GrantRole(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }),
        Kind::EnableAuth(EnableAuth {}),
    ]);
    let mut position = LogId::new(0, 1);
    for command in commands {
        position.index += 1;
        let applied = store.execute(position, 0, &encode(command));
        applied.expect("command should succeed");
    }
    let committed = store.commit(position, &LibraryState::default());
    committed.expect("in-memory store should not fail");
    let mut stored = Vec::new();
    let mut view = store.snapshot().expect("in-memory store should not fail");
    view.write_to(&mut stored).expect("in-memory store should not fail");
    stored
}

/// Writes a store in etcd's snapshot format.
fn write_etcd_snapshot(dir: &TempDir, mut store: &[u8]) -> (File, usize) {
    let path = dir.path().join("etcds");
    let mut options = File::options();
    let options = options.read(true).write(true).create(true).truncate(true);
    let mut file = options.open(path).expect("file should be created");
    write(&mut store, &mut file).expect("file should be writable");
    let bytes = file.metadata().expect("path should exist").len();
    (file, bytes as usize)
}

fn read(file: &File, bytes: usize) -> io::Result<(Snapshot, Vec<(Revision, Record)>)> {
    let snapshot = Snapshot::open(file.try_clone()?, bytes as u64)?;
    let records = snapshot.records()?.collect::<io::Result<_>>()?;
    Ok((snapshot, records))
}

/// The store must span more than 100 pages, so that the B+tree has two levels of branch pages.
#[test]
fn store_round_trips_through_etcd_format() {
    let dir = temp_dir();
    for (keys, value_bytes) in [(3, 10), (200, 3000), (5, 100_000)] {
        let store = store(keys, value_bytes);
        let (file, bytes) = write_etcd_snapshot(&dir, &store);
        let (snapshot, records) =
            read(&file, bytes - HASH_BYTES).expect("snapshot should be valid");
        let mut store = &store[..];
        let mut expected = SnapshotReader::new(&mut store).expect("snapshot should be valid");
        let checkpoint = snapshot.checkpoint();
        let before = expected.checkpoint().clone();
        assert_eq!(
            (checkpoint.revision, checkpoint.compacted),
            (before.revision, before.compacted)
        );
        let leases = |checkpoint: &littleraft_server::store::Checkpoint| {
            let leases = checkpoint.registry.leases.values().map(|lease| (lease.id, lease.ttl));
            leases.collect::<Vec<_>>()
        };
        assert_eq!(leases(checkpoint), leases(&before));
        let auth = &checkpoint.registry.auth;
        let before = &before.registry.auth;
        assert_eq!((auth.enabled, auth.revision), (true, before.revision));
        assert_eq!(auth.roles, before.roles);
        assert_eq!(auth.users[0].password_hash, "hash");
        assert_eq!(auth.users[0].roles, ["root"]);
        let expected: io::Result<Vec<_>> = expected.by_ref().collect();
        assert_eq!(records, expected.expect("snapshot should be valid"));
    }
}

#[test]
fn corrupt_etcd_snapshot_is_rejected() {
    let dir = temp_dir();
    let (file, bytes) = write_etcd_snapshot(&dir, &store(5, 10));
    let mut args = BackupArgs { file: dir.path().join("etcds"), skip_hash_check: false };
    let rejected = |args: &BackupArgs, reason: &str| {
        let error = Backup::open(args).expect_err("corrupt snapshot should be rejected");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains(reason), "{error}");
    };
    assert!(Backup::open(&args).expect("snapshot should be valid").is_etcd_format());
    // Without the hash, the file looks like a copy of etcd's database file.
    let length = (bytes - HASH_BYTES) as u64;
    file.set_len(length).expect("file should be truncated");
    rejected(&args, "add --skip-hash-check");
    args.skip_hash_check = true;
    Backup::open(&args).expect("snapshot should be valid");
    file.set_len(length - PAGE_BYTES as u64).expect("file should be truncated");
    rejected(&args, "the file is truncated");
    args.skip_hash_check = false;
    file.set_len(length - 100).expect("file should be truncated");
    rejected(&args, "or is truncated");
    file.set_len(length).expect("file should be extended");
    let hash = [7; HASH_BYTES];
    file.write_all_at(&hash, length).expect("write should succeed");
    rejected(&args, "SHA-256 checksum mismatch");
}

/// Flips bits throughout the file and overwrites page references, in some cases creating reference
/// cycles.
#[test]
fn corrupt_etcd_snapshot_never_panics() {
    let dir = temp_dir();
    let (file, bytes) = write_etcd_snapshot(&dir, &store(40, 60));
    let bytes = bytes - HASH_BYTES;
    let mut intact = vec![0; bytes];
    file.read_exact_at(&mut intact, 0).expect("path should exist");
    let mut rejected = 0;
    let mut try_with = |at: usize, corruption: &[u8]| {
        file.write_all_at(corruption, at as u64).expect("write should succeed");
        rejected += usize::from(read(&file, bytes).is_err());
        file.write_all_at(&intact[at..at + corruption.len()], at as u64)
            .expect("write should succeed");
    };
    for at in (0..bytes).filter(|at| intact[*at] != 0).step_by(7) {
        try_with(at, &[intact[at] ^ 1 << (at % 8)]);
    }
    for at in (0..bytes).step_by(4).filter(|at| at % PAGE_BYTES < 64) {
        let page = at / PAGE_BYTES;
        for number in [0, page, page + 1, u32::MAX as usize] {
            try_with(at, &(number as u32).to_le_bytes());
        }
    }
    assert!(rejected > 100, "{rejected}");
    read(&file, bytes).expect("restored file should be valid");
}
