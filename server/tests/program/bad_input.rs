//! Tests invalid user input and corrupt data on disk. The server must report the problem, its
//! location and a remedy, and must not lose acknowledged writes.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::Arc;

use littleraft_api::etcdserverpb::{PutRequest, RangeRequest};
use littleraft_core::Write;
use littleraft_launcher::client::Outcome;
use littleraft_test_support::{copy_dir, skipped};
use littleraft_wal::{OfflineWal, Options, RealDisk};

use crate::common::seeded::{FailedStart, SeededServer, WRITES, value};
use crate::common::timeouts::{block_on, wait_with_timeout};
use crate::common::tmpfs::Disk;
use crate::common::{PROGRAM, Server, TIMEOUT, free_url, when_available};

#[test]
fn port_in_use_is_reported() {
    let mut server = SeededServer::killed();
    for flag in ["--listen-client-urls", "--listen-peer-urls"] {
        let address = server.flag(flag).replace("http://", "");
        let listener = TcpListener::bind(&address).expect("port should be free");
        let failure = server.failed_start(&[]);
        failure.assert_error(1, &["cannot listen on ", &address, " in use", "choose another"]);
        drop(listener);
    }
    server.assert_recovers();
}

#[test]
fn directory_in_use_is_rejected() {
    let server = SeededServer::running();
    let client = free_url();
    let peer = free_url();
    let failure =
        server.failed_start(&[("--listen-client-urls", &client), ("--listen-peer-urls", &peer)]);
    failure.assert_error(1, &["in use by another", "process", "stop that process"]);
    server.assert_has_writes();
}

#[cfg(target_os = "linux")]
#[test]
fn read_only_directory_is_reported() {
    let Some(disk) = Disk::mount("size=128m") else {
        return;
    };
    let mut server = SeededServer::killed();
    let moved = disk.path.join("data");
    copy_dir(&server.data(), &moved);
    disk.remount("ro");
    let failure = server.failed_start(&[("--data-dir", &moved.display().to_string())]);
    let advice = "check its owner and permissions";
    failure.assert_error(1, &[&moved.display().to_string(), "ead-only", advice]);
    server.assert_recovers();
}

/// As in etcd, the `--initial-*` flags are ignored after the first start, because service units
/// often keep passing these flags or change them later.
#[test]
fn data_directory_overrides_initial_flags() {
    let mut server = SeededServer::killed();
    let own = server.flag("--initial-cluster");
    let other_url = "http://127.0.0.1:9";
    let cases = [
        ("--initial-cluster-state", "existing".to_owned()),
        ("--initial-cluster", format!("{own},more=http://127.0.0.1:1")),
        ("--initial-cluster", format!("other={other_url}")),
        ("--initial-cluster", "nonsense".to_owned()),
        ("--initial-advertise-peer-urls", other_url.to_owned()),
        ("--initial-witnesses", "nobody".to_owned()),
        ("--initial-advertise-peer-urls", server.flag("--initial-advertise-peer-urls")),
        ("--initial-cluster-token", "other".to_owned()),
    ];
    for (flag, value) in cases {
        server.0.set_flag(flag, &value);
        server.assert_recovers();
        server.0.kill();
    }
    let logged = server.0.logged();
    let data = server.data();
    let message = format!("{} already contains the data of member ", data.display());
    assert_eq!(logged.matches(&message).count(), 8, "{logged}");
    assert!(logged.contains("this replica runs alone"), "{logged}");
}

#[test]
fn newer_format_is_rejected_and_left_intact() {
    let mut server = SeededServer::killed();
    let path = server.data().join("identity");
    let old = fs::read(&path).expect("path should exist");
    let mut newer = old.clone();
    newer[8..12].copy_from_slice(&99_u32.to_le_bytes());
    // Another version has another checksum.
    newer[12] ^= 1;
    fs::write(&path, newer).expect("file should be writable");
    let failure = server.failed_start(&[]);
    failure.assert_error(
        1,
        &[&path.display().to_string(), "format version 99", "use the binary that wrote it"],
    );
    fs::write(&path, old).expect("file should be writable");
    server.assert_recovers();
}

#[test]
fn malformed_urls_and_clusters_are_usage_errors() {
    let mut server = SeededServer::killed();
    for flag in ["--listen-client-urls", "--listen-peer-urls", "--initial-advertise-peer-urls"] {
        for url in ["127.0.0.1:1", "http://", "http://127.0.0.1", "http://a:b", "tcp://a:1"] {
            server.failed_start(&[(flag, url)]).assert_error(2, &[flag, url, "is not a valid URL"]);
        }
    }
    let new = server.data().with_extension("new").display().to_string();
    let without = [("--initial-cluster", "other=http://127.0.0.1:1"), ("--data-dir", &new)];
    server
        .failed_start(&without)
        .assert_error(2, &["--initial-cluster has no entry for --name \"default\"", "other"]);
    server.assert_recovers();
}

#[test]
fn flipped_byte_in_log_is_reported_as_corruption() {
    let mut server = SeededServer::killed();
    // If the store had been flushed before the kill, the server would not need the entry.
    fs::remove_file(server.data().join("state/store.redb")).expect("store should exist");
    let path = server.segment();
    let old = fs::read(&path).expect("path should exist");
    let at = position(&old, value(WRITES / 2).as_bytes());
    let mut flipped = old.clone();
    flipped[at] ^= 1;
    fs::write(&path, &flipped).expect("file should be writable");
    let failure = server.failed_start(&[]);
    let file = path.display().to_string();
    failure.assert_error(
        3,
        &[
            &file,
            "is corrupt at byte ",
            "remove it from the cluster, move its data aside and add it as a new member",
        ],
    );
    let reported = offset(&failure.logged);
    assert!(reported <= at && at - reported < 1_000, "{at}: {}", failure.logged);
    assert_eq!(
        fs::read(&path).expect("path should exist"),
        flipped,
        "the file should be unchanged"
    );
    fs::write(&path, old).expect("file should be writable");
    server.assert_recovers();
}

#[test]
fn torn_tail_is_truncated() {
    let mut server = SeededServer::killed();
    let path = server.segment();
    let log = OfflineWal::read(Arc::new(RealDisk), &server.data(), Options::default());
    let log = log.expect("log should be intact").expect("log should exist");
    let write =
        Write { id: 0, hard_state: log.restored().hard_state, base: None, entries: [].into() };
    let mut wal = log.open().expect("log should open");
    wal.append(&[&write]).expect("append should succeed");
    drop(wal);
    // Simulate a crash during that write, which leaves only the start of its batch on disk.
    let mut torn = fs::read(&path).expect("path should exist");
    let end = torn.windows(8).rposition(|bytes| bytes == b"LRBATCH\n");
    let end = end.expect("segment should have a batch");
    torn[end + 24..].fill(0);
    fs::write(&path, torn).expect("file should be writable");
    server.assert_recovers();
    let path = path.display();
    let logged = server.0.logged();
    let cut = format!("truncated a torn write at byte {end} of {path}; it was never acknowledged");
    assert!(logged.contains(&cut), "no {cut:?} in: {logged}");
}

#[test]
fn missing_segment_is_reported_as_corruption() {
    let mut server = SeededServer::killed();
    let path = server.segment();
    let aside = server.data().join("aside");
    fs::rename(&path, &aside).expect("rename should succeed");
    let failure = server.failed_start(&[]);
    failure.assert_error(3, &[&path.display().to_string(), "is corrupt", "missing"]);
    fs::rename(&aside, &path).expect("rename should succeed");
    server.assert_recovers();
}

#[test]
fn oversized_requests_are_rejected() {
    let server = SeededServer::running();
    block_on(async {
        for (bytes, text) in [
            (1_572_864, "etcdserver: request is too large"),
            (8 << 20, "received message larger than max"),
        ] {
            let put = server.0.kv().await.put(large(bytes)).await;
            let status = put.expect_err("oversized put should fail");
            assert!(status.message().contains(text), "{status}");
        }
        let large = server.client().get("large", TIMEOUT).await.expect("server should respond");
        assert_eq!(large, None);
    });
    server.assert_has_writes();
}

fn large(bytes: usize) -> PutRequest {
    PutRequest { key: "large".into(), value: vec![b'x'; bytes].into(), ..PutRequest::default() }
}

/// A request of the maximum configurable size must still fit in a message between replicas.
#[test]
fn maximum_request_size_can_be_replicated() {
    let servers = Server::three_with(&["--max-request-bytes=16777216"]);
    block_on(async {
        let mut kv = servers[0].kv().await;
        // On a busy host, the write may be committed only after the request has timed out.
        if let Err(status) = kv.put(large((16 << 20) - 100)).await {
            assert_eq!(status.message(), "etcdserver: request timed out");
        }
        let request = RangeRequest { key: "large".into(), ..RangeRequest::default() };
        let read = || async { servers[1].kv().await.range(request.clone()).await };
        let found = loop {
            let response = when_available(read).await.expect("read should succeed");
            if let Some(found) = response.into_inner().kvs.pop() {
                break found;
            }
        };
        assert_eq!(found.value.len(), (16 << 20) - 100);
    });
}

#[cfg(target_os = "linux")]
#[test]
fn log_sync_failure_stops_the_replica() {
    assert_log_failure_stops_the_replica("fdatasync");
}

#[cfg(target_os = "linux")]
#[test]
fn log_write_failure_stops_the_replica() {
    assert_log_failure_stops_the_replica("pwrite64");
}

/// Simulates a failing disk by making the system call `call` return an I/O error for the log.
#[cfg(target_os = "linux")]
fn assert_log_failure_stops_the_replica(call: &str) {
    if Command::new("strace").arg("-V").output().is_err() {
        return skipped("strace is not installed");
    }
    let mut server = SeededServer::killed();
    // `strace` selects the log segment by its path. The segment file is not created until the
    // server restarts.
    let strace = Command::new("strace")
        .args(["-f", "-qq", "-o", "/dev/null"])
        .args(["-e", &format!("trace={call}")])
        .args(["-e", &format!("inject={call}:error=EIO:when=12+"), "-P"])
        .arg(server.segment())
        .arg(PROGRAM)
        .args(server.0.args())
        .arg("--exit-with-stdin")
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("strace should start");
    let acknowledged = block_on(async {
        server.0.channel().await;
        let client = server.client();
        let mut acknowledged = 0;
        while let Outcome::Acknowledged { .. } =
            client.put(&format!("more/{acknowledged:03}"), "x", TIMEOUT).await
        {
            acknowledged += 1;
            assert!(acknowledged < 1_000, "writes are still acknowledged although syncs fail");
        }
        acknowledged
    });
    let output = wait_with_timeout(strace, TIMEOUT);
    let logged = String::from_utf8_lossy(&output.stderr).into_owned();
    let code = output.status.code();
    FailedStart { code, logged }.assert_error(1, &["the replica stopped", "Input/output error"]);
    server.assert_recovers();
    let more = block_on(async { server.client().get_all("more/", None).await });
    let (_, more) = more.expect("server should respond");
    assert!(more.len() >= acknowledged, "{} of {acknowledged}", more.len());
}

fn position(bytes: &[u8], needle: &[u8]) -> usize {
    let found = bytes.windows(needle.len()).position(|window| window == needle);
    found.expect("log should contain the value")
}

fn offset(logged: &str) -> usize {
    let (_, rest) =
        logged.split_once("is corrupt at byte ").expect("message should contain the offset");
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().expect("value should be a number")
}
