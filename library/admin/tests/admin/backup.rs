//! Taking and verifying backups.

use std::fs;
use std::io::Cursor;
use std::pin::pin;

use axum::Router;
use axum::routing::get;
use futures_util::FutureExt;
use littleraft::raw::Snapshot;
use littleraft_admin::offline::{Backup, take_backup};

use crate::fixture::http::{Client, Server, runtime};
use crate::fixture::machines::{App, Counter, Store, UNWRITABLE};
use crate::fixture::{Hosts, Node, TOKEN, assert_contains, pin_leader, wait};

fn to_bytes(mut backup: impl Snapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    backup.write_to(&mut bytes).unwrap();
    bytes
}

#[test]
fn backup_describes_its_file_and_replaces_an_earlier_one() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Store, 1>();
    let cluster = format!("{:x}", node.status().cluster_id.unwrap());
    let text = hosts.run_at(&node, "backup file").text();
    assert_contains(&text, &format!("saved cluster {cluster} at index "));
    node.add(1);
    let saved = hosts.run_at(&node, "backup file --json").json();
    let file = fs::File::open(hosts.path("file")).unwrap();
    assert_eq!(saved["cluster"], cluster);
    assert_eq!(saved["bytes"], file.metadata().unwrap().len());
    let index = Backup::verify(file).unwrap().position().index;
    assert_eq!(saved["index"], index);
    assert!(!text.contains(&format!("index {index} ")));
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        assert_eq!(fs::metadata(hosts.path("file")).unwrap().mode() & 0o77, 0);
    }
}

#[test]
fn backup_of_a_lagging_follower_includes_acknowledged_writes() {
    let hosts = Hosts::new();
    let nodes = hosts.cluster::<Counter, 3>();
    let (leader, follower) = pin_leader(&nodes);
    hosts.hub.isolate(follower.id());
    leader.add(5);
    let mut backup = pin!(take_backup(&follower.replica));
    // Each round lets the follower complete one step that needs only its own state.
    for _ in 0..3 {
        assert!(backup.as_mut().now_or_never().is_none());
        assert_eq!(wait(follower.read_stale(Counter::total)).value, 0);
    }
    hosts.hub.heal();
    let bytes = to_bytes(runtime().block_on(backup).unwrap());

    let hosts = Hosts::new();
    fs::write(hosts.path("file"), bytes).unwrap();
    hosts.run(&crate::restore::restore(1, 1)).text();
    assert_eq!(Node::<Counter>::start(hosts.initial(1, 1)).total(), 5);
}

#[test]
fn only_an_earlier_backup_of_the_same_cluster_is_replaced() {
    let hosts = Hosts::new();
    let read = |name| fs::read(hosts.path(name)).unwrap();
    let [node] = hosts.cluster::<Store, 1>();
    hosts.run_at(&node, "backup token").assert_fails("token is not a backup");
    hosts.run_at(&node, "backup file").text();
    node.add(1);
    hosts.run_at(&node, "backup file").text();
    let good = read("file");
    drop(node);
    hosts.wipe(1);

    let [empty] = hosts.cluster::<Store, 1>();
    assert_contains(&hosts.run_at(&empty, "backup file").stderr(), "file.kept-1");
    assert_eq!(read("file.kept-1"), good);
}

#[test]
fn failed_backup_leaves_the_earlier_file_intact() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Store, 1>();
    fs::create_dir(hosts.path("backups")).unwrap();
    hosts.run_at(&node, "backup backups/file").text();
    let earlier = fs::read(hosts.path("backups/file")).unwrap();
    node.add(UNWRITABLE);
    let failed = hosts.run_at(&node, "backup backups/file");
    failed.assert_fails("injected failure");
    // A client that reads no trailers must not see a complete response.
    let head = format!("host: localhost\r\nconnection: close\r\nauthorization: Bearer {TOKEN}");
    let request = format!("GET /backup HTTP/1.1\r\n{head}\r\n\r\n");
    let response = Client::anonymous(&node.endpoint).send(&request).unwrap();
    assert_eq!(response.code, 200);
    assert!(!response.bytes().ends_with(b"0\r\n\r\n"));
    assert!(fs::read(hosts.path("backups/file")).unwrap() == earlier);
    assert_eq!(fs::read_dir(hosts.path("backups")).unwrap().count(), 1);
    node.add(1);
    hosts.run_at(&node, "backup backups/file").text();
}

#[test]
fn corrupt_download_leaves_the_earlier_file_intact() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    hosts.run_at(&node, "backup file").text();
    let earlier = fs::read(hosts.path("file")).unwrap();
    let status = Client::anonymous(&node.endpoint).with_token().get("/status");
    let proxy = Router::new()
        .route("/status", get(status.text()))
        .route("/backup", get(earlier[..earlier.len() - 1].to_vec()));
    let proxy = Server::start(proxy);
    let failed = hosts.run(&format!("backup file --endpoints {}", proxy.address));
    failed.assert_fails("nothing was changed");
    assert_eq!(fs::read(hosts.path("file")).unwrap(), earlier);
}

#[test]
fn every_truncation_and_bit_flip_is_rejected() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    node.add(5);
    let bytes = to_bytes(runtime().block_on(take_backup(&node)).unwrap());
    let is_valid = |bytes: Vec<u8>| Backup::verify(Cursor::new(bytes)).is_ok();
    assert!(is_valid(bytes.clone()));
    assert!(!is_valid([&bytes[..], &[0]].concat()));
    for offset in 0..bytes.len() {
        assert!(!is_valid(bytes[..offset].into()), "length {offset}");
        for bit in 0..8 {
            let mut corrupt = bytes.clone();
            corrupt[offset] ^= 1 << bit;
            assert!(!is_valid(corrupt), "bit {bit} of byte {offset}");
        }
    }
}

#[test]
fn backup_of_a_newer_release_is_not_corrupt() {
    let error = Backup::verify(Cursor::new("Little Raft backup, format 12\nanything")).unwrap_err();
    assert_eq!(error.to_string(), "the backup has format 12; use the binary that wrote it");
}

#[cfg(unix)]
#[test]
fn link_is_not_replaced() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    std::os::unix::fs::symlink("/dev/null", hosts.path("link")).unwrap();
    hosts.run_at(&node, "backup link").assert_fails("not a regular file");
}

#[test]
fn missing_directory_is_named() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    hosts.run_at(&node, "backup missing/file").assert_fails("cannot write to ");
}

#[test]
fn position_that_would_overflow_is_rejected() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    let bytes = to_bytes(runtime().block_on(take_backup(&node)).unwrap());
    // The offsets of the index, the term and the header's checksum.
    let [index, term, checksum] = [45, 53, 69];
    for (offset, number) in [(index, 7), (index, u64::MAX), (term, u64::MAX - 1)] {
        let mut forged = bytes.clone();
        forged[offset..][..8].copy_from_slice(&number.to_le_bytes());
        let sum = crc32c::crc32c(&forged[..checksum]);
        forged[checksum..][..4].copy_from_slice(&sum.to_le_bytes());
        assert_eq!(Backup::verify(Cursor::new(forged)).is_ok(), number == 7);
    }
}
