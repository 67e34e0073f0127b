//! Migrates a cluster's data from etcd to our server and back.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`. `etcdutl` or `etcdctl`
//! must be in the same directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use littleraft_api::authpb::permission::Type;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{
    DeleteRangeRequest, HashKvRequest, PutRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use littleraft_test_support::skipped;
use serde_json::Value;

use crate::accounts::{Accounts, ROOT};
use crate::common::timeouts::{self, block_on};
use crate::common::watches::Watches;
use crate::common::{PROGRAM, Server, temp_dir};
use crate::ctl::{self, after, ctl, retry, text};

/// The revision at which the scenario compacts.
const COMPACTED: i64 = 12;

#[test]
fn migration_from_etcd_and_back_keeps_all_revisions() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD").map(PathBuf::from) else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let dir = temp_dir();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let named = ["--name", "default"];

    let first = Server::etcd_with(&etcd, &named);
    write_test_data(&first);
    let from_etcd = file("from-etcd");
    retry(&first.client_url, &[ROOT, "snapshot", "save", &from_etcd]);

    // Users, passwords and permissions are preserved.
    let mut ours = Server::single_with(&named);
    let littleraft = PathBuf::from(PROGRAM);
    let restored = restore(&littleraft, &[&from_etcd], &mut ours);
    assert!(restored.contains("only if etcd has accepted no writes since"), "{restored}");
    for server in [&first, &ours] {
        let url = &server.client_url;
        assert_eq!(retry(url, &["--user=one:first", "get", "key3"]), "key3\n3\n");
        let rejected = ctl(&["--endpoints", url, "--user=one:first", "get", "other"]);
        assert!(text(&rejected.stderr).contains("permission denied"), "{rejected:?}");
        Accounts::at(url).disable();
    }
    assert_eq!(visible_state(&ours), visible_state(&first));

    let to_etcd = file("to-etcd");
    let save = ["snapshot", "save", "--format=etcd", &to_etcd];
    retry(&ours.client_url, &save);
    let mut second = Server::etcd_with(&etcd, &named);
    restore(&restorer(&etcd), &[&to_etcd], &mut second);
    assert_eq!(visible_state(&second), visible_state(&first));
    assert_eq!(hash(&second), hash(&first));

    // Make etcd modify every kind of data in the restored file, then check that the result can be
    // imported again.
    let url = &second.client_url;
    block_on(async {
        let mut kv = second.kv().await;
        for number in 0..1000 {
            kv.put(put(&format!("new{}", number % 300), "x")).await.expect("put should succeed");
        }
    });
    retry(url, &["del", "key", "--prefix"]);
    Accounts::at(url).delete_role("reader");
    let lease = retry(url, &["lease", "list"]);
    let lease = lease.lines().last().expect("a lease should exist").to_owned();
    retry(url, &["lease", "revoke", &lease]);
    retry(url, &["compaction", "900", "--physical"]);
    let again = file("again");
    retry(url, &["snapshot", "save", &again]);
    restore(&littleraft, &[&again, "--bump-revision=1000"], &mut ours);
    let newest = |server: &Server| retry(&server.client_url, &["get", "", "--prefix"]);
    assert_eq!(newest(&ours), newest(&second));
    let revision = ctl::revision(url);
    assert_eq!(ctl::revision(&ours.client_url), revision + 1000);
    let earlier = format!("--rev={revision}");
    let rejected = ctl(&["--endpoints", &ours.client_url, "get", "a", &earlier]);
    assert!(text(&rejected.stderr).contains("has been compacted"), "{rejected:?}");
}

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    }
}

/// Writes every kind of data.
fn write_test_data(server: &Server) {
    let url = &server.client_url;
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..20 {
            let key = format!("key{}", number % 4);
            kv.put(put(&key, &number.to_string())).await.expect("put should succeed");
        }
        let ops = [
            Request::RequestPut(put("key3", "3")),
            Request::RequestDeleteRange(DeleteRangeRequest {
                key: "key0".into(),
                range_end: "key2".into(),
                ..DeleteRangeRequest::default()
            }),
            Request::RequestPut(put("other", &"long".repeat(5000))),
        ];
        let txn = TxnRequest {
            success: ops.map(|op| RequestOp { request: Some(op) }).into(),
            ..TxnRequest::default()
        };
        kv.txn(txn).await.expect("transaction should succeed");
    });
    for (ttl, keys) in [("1000", 2), ("2000", 0)] {
        let granted = retry(url, &["lease", "grant", ttl]);
        let lease =
            after(&granted, "lease ").split(' ').next().expect("output should contain an ID");
        for key in 0..keys {
            retry(url, &["put", &format!("leased{key}"), "x", "--lease", lease]);
        }
    }
    retry(url, &["compaction", &COMPACTED.to_string()]);
    // The newest write is a deletion.
    retry(url, &["del", "key2"]);
    let accounts = Accounts::at(url);
    accounts.add_role("reader");
    accounts.add_role("root");
    accounts.permit("reader", Type::Read, "key", "kez");
    accounts.permit("reader", Type::Readwrite, "a", "b");
    accounts.add_user("one", Some("first"));
    accounts.add_user("two", None);
    accounts.grant("one", "reader");
    accounts.enable_with_root();
}

/// Returns the path of the tool that restores etcd snapshots.
fn restorer(etcd: &Path) -> PathBuf {
    let tools = ["etcdutl", "etcdctl"].map(|name| etcd.with_file_name(name));
    let found = tools.into_iter().find(|path| path.exists());
    found.expect("etcdutl or etcdctl should be next to etcd")
}

/// Replaces a server's data by restoring a snapshot with `program`, restarts the server, and
/// returns the tool's output.
fn restore(program: &Path, args: &[&str], server: &mut Server) -> String {
    server.kill();
    // The directory is missing if the server was killed before creating it.
    drop(fs::remove_dir_all(server.flag("--data-dir")));
    let flags = ["--name", "--initial-cluster", "--initial-advertise-peer-urls", "--data-dir"];
    let flags = flags.map(|flag| [flag.to_owned(), server.flag(flag)]).concat();
    let mut command = Command::new(program);
    let output = timeouts::output(command.args(["snapshot", "restore"]).args(args).args(flags));
    assert!(output.status.success(), "{output:?}");
    server.restart();
    text(&output.stdout)
}

/// Returns all client-visible state: the keys at each revision, events, leases, users and roles.
fn visible_state(server: &Server) -> Vec<Value> {
    let url = &server.client_url;
    let output = |args: &[&str]| {
        let output = retry(url, &[args, &["--write-out=json"]].concat());
        let mut output: Value = serde_json::from_str(&output).expect("JSON should be valid");
        let fields = output.as_object_mut().expect("output should be a JSON object");
        // These fields depend on the cluster or the time.
        for field in ["header", "cluster_id", "member_id", "raft_term", "revision", "ttl"] {
            fields.remove(field);
        }
        // etcd returns a lease's keys in arbitrary order.
        if let Some(keys) = fields.get_mut("keys").and_then(Value::as_array_mut) {
            keys.sort_by_key(ToString::to_string);
        }
        output
    };
    let newest = ctl::revision(url);
    let mut state: Vec<Value> = (COMPACTED..=newest)
        .map(|revision| output(&["get", "", "--prefix", &format!("--rev={revision}")]))
        .collect();
    state.push(newest.into());
    state.extend(events(server, newest));
    for lease in retry(url, &["lease", "list"]).lines().skip(1) {
        state.push(output(&["lease", "timetolive", lease, "--keys"]));
    }
    state.extend(Accounts::at(url).describe().into_iter().map(Value::from));
    state
}

/// Returns all watch events after the compacted revision.
fn events(server: &Server, newest: i64) -> Vec<Value> {
    block_on(async {
        let mut watches = Watches::open(server.channel().await).await;
        let watch = WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision: COMPACTED + 1,
            ..WatchCreateRequest::default()
        };
        watches.send_request(RequestUnion::CreateRequest(watch)).await;
        let mut events = Vec::new();
        let mut up_to = 0;
        while up_to < newest {
            for event in watches.next().await.events {
                up_to = event.kv.as_ref().map_or(up_to, |kv| kv.mod_revision);
                events.push(format!("{event:?}").into());
            }
        }
        events
    })
}

/// Returns etcd's own checksum of all revisions.
fn hash(server: &Server) -> (u32, i64) {
    block_on(async {
        let mut client = MaintenanceClient::new(server.channel().await);
        let hash = client.hash_kv(HashKvRequest::default()).await;
        let hash = hash.expect("request should succeed").into_inner();
        (hash.hash, hash.compact_revision)
    })
}
