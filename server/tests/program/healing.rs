//! Self-healing: servers that lose all or part of their data recover it automatically.
//! `server/system/self-healing` tests more kinds of corruption under load.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use littleraft::raw::DurableStateMachine;
use littleraft_api::etcdserverpb::PutRequest;
use littleraft_server::command::command::Kind;
use littleraft_server::store::{Store, encode};
use littleraft_test_support::until;

use crate::common::tmpfs::Disk;
use crate::common::{Server, TWO_AND_A_WITNESS, http};
use crate::ctl::{ctl, ctl_at, members, retry, text};

const VALUE: &str = "a value that is found in the files";
const WAITING: &str = "cannot enter a cluster yet";
const REPAIRED: &str = "repair finished after";

/// Starts three servers, writes a key, and waits until each server has written its member file.
fn three(flags: &[&str]) -> Vec<Server> {
    let servers = Server::three_with_elections(flags);
    retry(&servers[0].client_url, &["put", "key", VALUE]);
    let has_member_file = |server: &Server| data(server).with_extension("member").exists();
    until("all member files", || servers.iter().all(has_member_file));
    servers
}

fn data(server: &Server) -> PathBuf {
    server.flag("--data-dir").into()
}

fn wipe(server: &mut Server) {
    server.kill();
    fs::remove_dir_all(data(server)).expect("path should exist");
}

/// Corrupts every occurrence of `VALUE` in a file. Returns `true` if the file contained at least
/// one occurrence.
fn corrupt(path: &Path) -> bool {
    let bytes = fs::read(path).expect("path should exist");
    let file = fs::File::options().write(true).open(path).expect("file should open");
    let offsets = bytes.windows(VALUE.len()).enumerate();
    let offsets: Vec<_> = offsets.filter(|(_, window)| *window == VALUE.as_bytes()).collect();
    for (at, _) in &offsets {
        file.write_all_at(b"A", *at as u64).expect("write should succeed");
    }
    !offsets.is_empty()
}

fn await_repaired(server: &Server) {
    until("the repair to finish", || server.logged().contains(REPAIRED));
    let value = retry(&server.client_url, &["get", "key", "--print-value-only"]);
    assert_eq!(value.trim(), VALUE);
}

#[test]
fn corrupt_store_is_repaired() {
    let mut servers = three(&[]);
    retry(&servers[2].client_url, &["get", "key"]);
    servers[2].stop();
    assert!(corrupt(&data(&servers[2]).join("state/store.redb")));
    servers[2].restart();
    await_repaired(&servers[2]);
    let metrics = http(servers[2].address(), "/metrics");
    assert!(metrics.contains("little_raft_is_repairing 0"), "{metrics}");
    assert!(!metrics.contains("last_repair_timestamp_seconds 0\n"));
    servers[0].kill();
    retry(&servers[2].client_url, &["put", "its vote", "counts"]);
}

/// Writes keys until the earliest entries have been compacted from the logs. The servers are
/// restarted after each round, because a server persists its store when it stops.
fn shorten_logs(servers: &mut [Server]) {
    for round in 0..2 {
        for number in 0..5 {
            retry(&servers[0].client_url, &["put", &format!("{round}/{number}"), "x"]);
        }
        for server in servers.iter_mut() {
            retry(&server.client_url, &["get", "key"]);
            server.stop();
            server.restart();
        }
    }
}

#[test]
fn member_with_a_lost_store_is_repaired_once_a_majority_is_up() {
    let mut servers = three(&["--snapshot-count=1"]);
    shorten_logs(&mut servers);
    servers[0].kill();
    retry(&servers[2].client_url, &["put", "newest", "x"]);
    servers[2].stop();
    fs::remove_file(data(&servers[2]).join("state/store.redb")).expect("path should exist");
    servers[2].restart();
    until("the remedy to be logged", || {
        servers[2].logged().contains("run `recover` on a healthy member")
    });
    assert!(data(&servers[2]).join("manifest").exists());

    servers[0].restart();
    await_repaired(&servers[2]);
    assert_eq!(retry(&servers[2].client_url, &["get", "newest"]), "newest\nx\n");
}

/// Stops a server, and changes the value of `key` in its store.
fn edit_store(server: &mut Server) {
    retry(&server.client_url, &["get", "key"]);
    server.stop();
    let mut store = Store::open(&data(server).join("state/store.redb")).expect("store should open");
    let (position, library) = store.last_persisted().unwrap_or_default();
    let put = encode(Kind::Put(PutRequest {
        key: "key".into(),
        value: "only here".into(),
        ..PutRequest::default()
    }));
    assert!(store.execute(position, 0, &put).is_ok());
    store.commit(position, &library).expect("commit should succeed");
}

/// The store's checksums are valid, so only a comparison with the other members detects the
/// problem.
#[test]
fn member_with_a_diverged_store_stops_until_it_is_wiped() {
    let mut servers = three(&[]);
    edit_store(&mut servers[2]);
    servers[2].restart();
    // An unchanged state is not compared again.
    retry(&servers[0].client_url, &["put", "later", "x"]);
    for message in ["directory and state aside", "to start it anyway"] {
        until("the server to exit", || servers[2].exit_status().is_some());
        assert_eq!(servers[2].exit_status().and_then(|status| status.code()), Some(3));
        assert!(servers[2].logged().contains(message), "{}", servers[2].logged());
        assert!(data(&servers[2]).join("state/store.redb").exists());
        servers[2].restart();
    }
    wipe(&mut servers[2]);
    servers[2].restart();
    await_repaired(&servers[2]);
}

#[test]
fn member_that_loses_a_tie_serves_nothing_until_the_majority_decides() {
    let mut servers = three(&[]);
    // With the longer log, the diverged member is elected, and wins the tie.
    servers[1].stop();
    retry(&servers[0].client_url, &["put", "later", "x"]);
    edit_store(&mut servers[0]);
    servers[2].stop();
    servers[..2].iter_mut().for_each(Server::restart);
    until("the correct member to pause", || {
        let read = ctl_at(&servers[1].client_url, &["get", "key", "--consistency=s"]);
        text(&read.stderr).contains("its state has diverged")
    });

    servers[2].restart();
    until("the diverged member to exit", || servers[0].exit_status().is_some());
    let value = retry(&servers[1].client_url, &["get", "key", "--print-value-only"]);
    assert_eq!(value.trim(), VALUE);
}

/// Moves a stopped server's data onto a separate file system.
fn mount(server: &Server, options: &str) -> Option<Disk> {
    let data = data(server);
    let before = data.with_extension("before");
    fs::rename(&data, &before).expect("path should exist");
    let disk = Disk::at(&data, options)?;
    let mut copy = Command::new("cp");
    let copied = copy.arg("-a").arg(before.join(".")).arg(&data).status();
    assert!(copied.is_ok_and(|status| status.success()));
    Some(disk)
}

#[cfg(target_os = "linux")]
#[test]
fn unmounted_volume_is_not_treated_as_wiped() {
    check_unmounted_volume(&mut three(&[])[2]);
}

#[cfg(target_os = "linux")]
#[test]
fn unmounted_volume_of_a_sole_member_is_not_treated_as_wiped() {
    let mut server = Server::single();
    retry(&server.client_url, &["put", "key", "value"]);
    check_unmounted_volume(&mut server);
}

#[cfg(target_os = "linux")]
fn check_unmounted_volume(server: &mut Server) {
    server.stop();
    let Some(disk) = mount(server, "size=1g") else {
        return;
    };
    let member_file = data(server).with_extension("member");
    let before = fs::read(&member_file).ok();
    server.restart();
    until("the member file to record the volume", || fs::read(&member_file).ok() != before);
    server.stop();
    drop(disk);
    server.restart();
    until("the server to refuse to start", || {
        server.logged().contains("is not mounted now; mount it")
    });
    assert!(!data(server).join("identity").exists());
}

#[cfg(target_os = "linux")]
#[test]
fn old_data_is_deleted_early_on_a_small_disk_once_admitted() {
    let mut servers = three(&[]);
    retry(&servers[2].client_url, &["get", "key"]);
    servers[2].stop();
    let Some(_disk) = mount(&servers[2], "size=1g") else {
        return;
    };
    let large = data(&servers[2]).join("state/large");
    let extended = fs::File::create(&large).and_then(|file| file.set_len(2 << 30));
    extended.expect("sparse file should be created");
    assert!(corrupt(&data(&servers[2]).join("state/store.redb")));
    servers[1].kill();
    servers[2].restart();
    until("the repair to wait", || servers[2].logged().contains(WAITING));
    assert!(large.exists());
    servers[1].restart();
    await_repaired(&servers[2]);
    assert!(servers[2].logged().contains("has no room for two copies"));
    servers[2].kill();
}

#[test]
fn wiped_member_needs_no_initial_flags() {
    let mut servers = three(&[]);
    wipe(&mut servers[2]);
    servers[2].drop_flag("--initial-cluster");
    servers[2].drop_flag("--initial-advertise-peer-urls");
    servers[2].restart();
    await_repaired(&servers[2]);
    assert_eq!(members(&servers[2].client_url).len(), 3);
}

#[test]
fn two_wiped_members_wait_but_three_bootstrap_again() {
    let mut servers = three(&[]);
    servers[2].kill();
    for server in &mut servers[..2] {
        wipe(server);
        server.restart();
    }
    for server in &servers[..2] {
        until("the member to wait", || {
            server.logged().contains("to bootstrap a new, empty cluster")
        });
    }
    let both = format!("{},{}", servers[0].client_url, servers[1].client_url);
    let put = ["--command-timeout=2s", "put", "new", "x"];
    let put = ctl(&[&["--endpoints", &both][..], &put].concat());
    assert!(!put.status.success(), "two wiped members accepted a write");

    fs::remove_dir_all(data(&servers[2])).expect("path should exist");
    servers[2].restart();
    retry(&both, &["put", "new", "x"]);
    assert_eq!(retry(&both, &["get", "key"]), "");
}

/// Only the replaced member has the newest entry. To be elected, it needs the vote of another
/// member, which was offline during the replacement and therefore has no record of the replaced
/// member's new data directory.
#[test]
fn replaced_member_gets_vote_from_member_that_was_offline() {
    let mut five = Server::cluster_with_elections(&[&[][..]; 5]);
    let first = five[0].client_url.clone();
    retry(&first, &["put", "key", VALUE]);
    for server in &five {
        until("the member file", || data(server).with_extension("member").exists());
    }
    retry(&five[4].client_url, &["get", "key"]);
    five[4].stop();

    let peer = five[1].flag("--listen-peer-urls");
    let list = members(&first);
    let id = list.iter().find(|row| row.contains(&peer)).and_then(|row| row.split(", ").next());
    wipe(&mut five[1]);
    retry(&first, &["member", "remove", id.expect("member should be listed")]);
    retry(&first, &["member", "add", "m1", "--peer-urls", &peer]);
    five[1].set_flag("--initial-cluster-state", "existing");
    five[1].restart();
    until("the member to become a voter", || five[1].is_ready());

    five[3].stop();
    retry(&five[1].client_url, &["put", "newest", "x"]);
    five[0].kill();
    five[2].kill();
    five[3].restart();
    five[4].restart();
    assert_eq!(retry(&five[4].client_url, &["get", "newest"]), "newest\nx\n");
}

#[test]
fn member_with_a_truncated_log_does_not_vote() {
    let mut servers = three(&[]);
    servers[0].kill();
    retry(&servers[2].client_url, &["put", "newest", "acknowledged"]);
    servers[1].kill();
    servers[2].kill();
    let segment = data(&servers[2]).join("0000000000000001.wal");
    let bytes = fs::read(&segment).expect("segment should be readable");
    let at = bytes.windows(12).position(|window| window == b"acknowledged");
    fs::write(&segment, &bytes[..at.expect("segment should contain the write")])
        .expect("segment should be writable");

    servers[0].restart();
    servers[2].restart();
    until("the truncation to be reported", || servers[2].logged().contains("truncated"));
    servers[1].restart();
    await_repaired(&servers[2]);
    let newest = retry(&servers[0].client_url, &["get", "newest", "--print-value-only"]);
    assert_eq!(newest.trim(), "acknowledged");
}

#[test]
fn running_member_heals_after_its_directory_is_removed() {
    let mut servers = three(&[]);
    let directory = data(&servers[2]);
    fs::rename(&directory, directory.with_extension("old")).expect("rename should succeed");
    await_repaired(&servers[2]);
    servers[0].kill();
    retry(&servers[2].client_url, &["put", "its vote", "counts"]);
}

#[test]
fn running_member_heals_after_its_store_is_deleted() {
    let servers = three(&[]);
    fs::remove_file(data(&servers[2]).join("state/store.redb")).expect("store should exist");
    await_repaired(&servers[2]);
    assert!(data(&servers[2]).join("state/store.redb").exists());
}

#[test]
fn running_witness_heals_after_its_directory_is_removed() {
    let servers = Server::cluster_with_elections(TWO_AND_A_WITNESS);
    retry(&servers[0].client_url, &["put", "key", VALUE]);
    let directory = data(&servers[2]);
    until("its member file", || directory.with_extension("member").exists());
    fs::rename(&directory, directory.with_extension("old")).expect("rename should succeed");
    until("the repair", || servers[2].logged().contains(REPAIRED));
    until("the directory to be claimed", || directory.join("witness").exists());
}

#[test]
fn unrepairable_corruption_exits_with_code_3() {
    let mut servers = three(&["--repairs-per-day=0"]);
    fs::remove_file(data(&servers[2]).join("state/store.redb")).expect("store should exist");
    until("the server to exit", || servers[2].exit_status().is_some());
    assert_eq!(servers[2].exit_status().and_then(|status| status.code()), Some(3));
    let log = servers[2].logged();
    assert!(log.contains("cannot repair this member"), "{log}");
    let last = log.lines().last().expect("log should not be empty");
    assert!(last.contains("store.redb is corrupt") && last.contains("restore a backup"), "{log}");
}

#[test]
fn signal_interrupts_a_repair() {
    let mut servers = three(&[]);
    retry(&servers[2].client_url, &["get", "key"]);
    servers[0].kill();
    servers[1].kill();
    fs::remove_file(data(&servers[2]).join("state/store.redb")).expect("store should exist");
    until("the repair", || servers[2].logged().contains(WAITING));
    assert!(http(servers[2].address(), "/livez").contains("ok"));
    assert_eq!(servers[2].stop().code(), Some(3));
    assert!(!servers[2].logged().contains("cannot repair this member"));
}
