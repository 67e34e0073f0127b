//! A service definition written for etcd must also start a Little Raft server, which logs warnings
//! about any differences in behavior.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use clap::Args;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use littleraft_server::config::ServeArgs;
use littleraft_test_support::skipped;

use crate::common::timeouts::{self, TEST_TIMEOUT, block_on};
use crate::common::{PROGRAM, Server, free_url, temp_dir};
use crate::ctl::{self, retry};

#[test]
fn etcd_settings_are_accepted_and_ignored_ones_warn_once() {
    let environment = [
        "-i", // start from an empty environment
        "ETCD_NMAE=one",
        "ETCD_INITIAL_CLUSTER_TOKEN=",
        "LITTLE_RAFT_SNAPSHOT_COUNT=",
        "ETCD_SNAPSHOT_COUNT=100000",
    ];
    let flags = [
        "-name=one",
        "-name",
        "default",
        "--heartbeat-interval=",
        "--quota-backend-bytes",
        "-1",
        "--pre-vote",
        "--strict-reconfig-check=true",
        "--peer-client-cert-auth=false",
        "--client-cert-auth",
        "--trusted-ca-file=/nowhere",
        "--wal-dir=/nowhere",
    ];
    let server = Server::single_with_env(&environment, &flags);
    retry(&server.client_url, &["put", "key", "x"]);
    let logged = server.logged();
    let warnings = logged.lines().filter(|line| line.contains("no effect"));
    assert_eq!(warnings.count(), 3, "{logged}");
    for warning in [
        "--peer-client-cert-auth has no effect: with TLS, members always require a certificate",
        "--trusted-ca-file has no effect without --cert-file",
        "--wal-dir has no effect: the log is stored in --data-dir",
        "ignoring unknown environment variable ETCD_NMAE; did you mean ETCD_NAME?",
    ] {
        assert!(logged.contains(warning), "{warning}: {logged}");
    }
}

#[test]
fn systemd_is_notified_of_startup_readiness_and_shutdown() {
    let dir = temp_dir();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("socket should be bound");
    manager.set_read_timeout(Some(TEST_TIMEOUT)).expect("timeout should be set");
    let next = || {
        let mut message = [0; 100];
        let length = manager.recv(&mut message).expect("notification should arrive in time");
        ctl::text(&message[..length]).trim().to_owned()
    };
    let extension = "EXTEND_TIMEOUT_USEC=60000000";
    let expect_notification = |expected: &str| {
        let notification = std::iter::repeat_with(next).find(|message| message != extension);
        assert_eq!(notification.as_deref(), Some(expected));
    };
    let socket = format!("NOTIFY_SOCKET={}", path.display());
    let server = Server::single_with_env(&[&socket], &[]);
    assert_eq!(next(), extension);
    expect_notification("READY=1");
    let address = server.address();
    TcpStream::connect(address).expect("server should accept connections");
    server.request_stop();
    expect_notification("STOPPING=1");
}

#[test]
fn max_txn_ops_is_enforced() {
    let server = Server::single_with(&["--max-txn-ops=200"]);
    let puts =
        |count| TxnRequest { success: (0..count).map(put).collect(), ..TxnRequest::default() };
    block_on(async {
        let mut kv = server.kv().await;
        kv.txn(puts(200)).await.expect("transaction at the limit should succeed");
        let rejected = kv.txn(puts(201)).await.expect_err("transaction over the limit should fail");
        assert_eq!(rejected.message(), "etcdserver: too many operations in txn request");
    });
}

fn put(number: usize) -> RequestOp {
    let request = Request::RequestPut(PutRequest {
        key: format!("key{number}").into(),
        ..PutRequest::default()
    });
    RequestOp { request: Some(request) }
}

#[test]
fn keys_can_be_arbitrary_bytes() {
    let server = Server::single();
    retry(&server.client_url, &["put", "key", "x"]);
    let run = |args: &[&[u8]]| {
        let args = args.iter().map(|arg| OsStr::from_bytes(arg));
        let mut command = Command::new(PROGRAM);
        let output = timeouts::output(command.args(["--endpoints", &server.client_url]).args(args));
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    run(&[b"put", b"\xff\x01", b"\xfe"]);
    assert_eq!(run(&[b"get", b"\xff", b"--prefix"]), b"\xff\x01\n\xfe\n");
    assert_eq!(run(&[b"del", b"\xff", b"\xff\xff"]), b"1\n");
}

#[cfg(target_os = "linux")]
#[test]
fn file_system_without_locks_is_reported() {
    if Command::new("strace").arg("-V").output().is_err() {
        return skipped("strace is not installed");
    }
    let dir = temp_dir();
    let data = dir.path().join("data").display().to_string();
    let mut command = Command::new("strace");
    command
        .args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=flock"])
        .args(["-e", "inject=flock:error=ENOLCK"])
        .args([PROGRAM, "serve", "--data-dir", &data])
        .arg(format!("--listen-client-urls={}", free_url()))
        .arg(format!("--listen-peer-urls={}", free_url()));
    let rejected = timeouts::output(&mut command);
    let logged = ctl::text(&rejected.stderr);
    assert_eq!(rejected.status.code(), Some(1), "{logged}");
    let reason = "the file system lacks a required feature, such as file locks";
    assert!(logged.contains(&data) && logged.contains(reason), "{logged}");
}

#[test]
fn exposed_peer_port_logs_a_warning() {
    let mut server = Server::single();
    retry(&server.client_url, &["put", "key", "x"]);
    let warning = "can impersonate a member and destroy data";
    assert!(!server.logged().contains(warning));
    server.kill();
    let wildcard = server.flag("--listen-peer-urls").replace("127.0.0.1", "0.0.0.0");
    server.set_flag("--listen-peer-urls", &wildcard);
    server.restart();
    retry(&server.client_url, &["put", "key", "x"]);
    assert!(server.logged().contains(warning), "{}", server.logged());
}

#[test]
fn every_etcd_flag_is_accepted() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set");
    };
    let help = timeouts::output(Command::new(etcd).arg("--help"));
    let help = ctl::text(&[help.stdout, help.stderr].concat());
    let flags = help.lines().filter_map(|line| line.strip_prefix("  --"));
    let flags: BTreeSet<&str> = flags.filter_map(|flag| flag.split(' ').next()).collect();
    assert!(flags.contains("data-dir"), "{help}");
    let serve = ServeArgs::augment_args(clap::Command::new("serve"));
    let known: BTreeSet<&str> = serve.get_arguments().filter_map(clap::Arg::get_long).collect();
    // `--version` is not a server setting.
    let known = &known | &BTreeSet::from(["version"]);
    assert_eq!(&flags - &known, BTreeSet::new());
}
