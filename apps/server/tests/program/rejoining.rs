//! Members that start with an empty, outdated or foreign data directory. In each case, the operator
//! only starts the member again with the same command.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::PutRequest;

use crate::bound::block_on;
use crate::cluster::leader;
use crate::common::{Server, TestDir, disable_elections, free_url};
use crate::ctl::{ctl, members, soon, text, until};

/// Re-admission needs a leader that stays in office for ten election timeouts, which a shorter
/// timeout prevents on a busy host.
const TIMING: [&str; 3] = ["--heartbeat-interval=50", "--election-timeout", "400"];
const WAIT_FOR_ALL: &str = "--wait-for-all-initial-members";
/// The flags that our packages use.
const PACKAGED: [&str; 4] = [TIMING[0], TIMING[1], TIMING[2], WAIT_FOR_ALL];
/// The exit code that systemd does not restart.
const NEEDS_OPERATOR: Option<i32> = Some(3);

fn data(server: &Server) -> PathBuf {
    server.flag("--data-dir").into()
}

fn member_file(server: &Server) -> PathBuf {
    data(server).with_extension("member")
}

fn peer_url(server: &Server) -> String {
    server.flag("--initial-advertise-peer-urls")
}

/// Kills the server and removes its data directory and its member file. Returns their new location.
fn detach_volume(server: &mut Server) -> TestDir {
    server.kill();
    let volume = TestDir::new();
    fs::rename(data(server), volume.0.join("data")).expect("directory should exist");
    if member_file(server).exists() {
        fs::rename(member_file(server), volume.0.join("data.member")).expect("file should exist");
    }
    volume
}

/// Replaces the volume of the server with `volume`, and restarts the server.
fn attach_volume(server: &mut Server, volume: &TestDir) {
    detach_volume(server);
    fs::rename(volume.0.join("data"), data(server)).expect("directory should exist");
    fs::rename(volume.0.join("data.member"), member_file(server)).expect("file should exist");
    server.restart();
}

fn put(server: &Server, key: &str) {
    soon(&server.client_url, &["put", key, "x"]);
}

fn assert_has(server: &Server, key: &str) {
    assert_eq!(
        soon(&server.client_url, &["get", key]),
        format!("{key}\nx\n")
    );
}

/// Waits until the server has caught up with a cluster of `count` voters and no learners.
fn await_voters(server: &Server, count: usize) {
    until("all members to be voters", || {
        soon(&server.client_url, &["get", "key"]);
        let rows = members(&server.client_url);
        rows.len() == count && rows.iter().all(|row| row.ends_with("false"))
    });
}

/// Returns the ID that the cluster of `server` lists for a peer URL.
fn id_at(server: &Server, url: &str) -> Option<String> {
    soon(&server.client_url, &["get", "key"]);
    let rows = members(&server.client_url);
    let row = rows.iter().find(|row| row.contains(url))?;
    row.split(", ").next().map(Into::into)
}

/// Repeats a membership change, which is not idempotent, until `is_done` returns `true`.
fn change_members(server: &Server, args: &[&str], is_done: impl Fn() -> bool) {
    until(&format!("member {args:?}"), || {
        let output = ctl(&[&["--endpoints", &server.client_url, "member"], args].concat());
        output.status.success() || is_done()
    });
}

fn exit_code(server: &mut Server) -> Option<i32> {
    until("the server to exit", || server.exit_status().is_some());
    server.exit_status().and_then(|status| status.code())
}

/// Writes a key, and waits until the cluster has recorded the directory of every member.
fn seeded(servers: Vec<Server>) -> Vec<Server> {
    put(&servers[0], "key");
    for server in &servers {
        until("the member file", || member_file(server).exists());
    }
    for server in &servers {
        await_voters(server, servers.len());
    }
    servers
}

fn three() -> Vec<Server> {
    seeded(Server::three_with(&PACKAGED))
}

/// Starts a server that joins the cluster of `member`.
fn join(name: &str, member: &Server) -> Server {
    let mut server = Server::joining_with(name, &free_url(), &peer_url(member), &TIMING);
    // A rejected join request is normally retried by the service manager.
    until("the member to join", || {
        if server.exit_status().is_some() {
            server.restart();
        }
        server.logged().contains("serving clients")
    });
    server
}

/// Grows a cluster from one member to three, as kubeadm does.
fn grown(flags_of_first: &[&str]) -> Vec<Server> {
    let mut servers = vec![Server::ours_with(flags_of_first)];
    put(&servers[0], "key");
    for name in ["second", "third"] {
        let server = join(name, &servers[0]);
        await_voters(&server, servers.len() + 1);
        servers.push(server);
    }
    seeded(servers)
}

/// Returns a cluster that was restored from a backup, so that its ID does not follow from its
/// flags.
fn restored() -> Vec<Server> {
    let mut three = three();
    let dir = TestDir::new();
    let backup = dir.0.join("backup").display().to_string();
    soon(&three[0].client_url, &["snapshot", "save", &backup]);
    for server in &mut three {
        detach_volume(server);
    }
    for server in &mut three {
        let flags = [
            "--name",
            "--data-dir",
            "--initial-cluster",
            "--initial-advertise-peer-urls",
        ];
        let flags = flags.map(|flag| format!("{flag}={}", server.flag(flag)));
        let flags = flags.each_ref().map(String::as_str);
        let output = ctl(&[&["snapshot", "restore", &backup][..], &flags].concat());
        assert!(output.status.success(), "{}", text(&output.stderr));
        server.restart();
    }
    seeded(three)
}

/// Returns a cluster whose last member has moved, so that its ID does not follow from its flags.
fn with_moved_member() -> Vec<Server> {
    let mut three = three();
    let (old, new) = (peer_url(&three[2]), free_url());
    let id = id_at(&three[0], &old).expect("member should be listed");
    three[2].kill();
    let is_moved = || id_at(&three[0], &new).is_some();
    change_members(&three[0], &["update", &id, "--peer-urls", &new], is_moved);
    let initial_cluster = three[2].flag("--initial-cluster").replace(&old, &new);
    three[2].set_flag("--initial-cluster", &initial_cluster);
    three[2].set_flag("--initial-advertise-peer-urls", &new);
    three[2].set_flag("--listen-peer-urls", &new);
    three[2].restart();
    await_voters(&three[2], 3);
    three
}

/// Checks that the member `index` has the cluster's data, and that its vote counts.
fn assert_rejoins(three: &mut [Server], index: usize) {
    assert_has(&three[index], "key");
    await_voters(&three[index], 3);
    three[(index + 1) % 3].kill();
    put(&three[index], "its vote counts");
}

/// Replaces the last member's volume during a power failure, and boots that member first.
fn boot_empty_member_first(three: &mut [Server]) {
    three[0].kill();
    three[1].kill();
    detach_volume(&mut three[2]);
    let starts = |server: &Server| server.logged().matches("serving clients").count();
    let before = starts(&three[2]);
    three[2].restart();
    until("the member to start", || starts(&three[2]) > before);
    three[0].restart();
    three[1].restart();
}

#[test]
fn store_of_another_cluster_is_rejected() {
    let (mut moved, other) = (Server::ours_with(&TIMING), Server::ours_with(&TIMING));
    put(&moved, "foreign");
    put(&other, "key");
    moved.stop();
    fs::remove_dir_all(data(&moved).join("raft")).expect("directory should exist");
    moved.set_flag("--join", &peer_url(&other));
    moved.restart();
    assert_eq!(exit_code(&mut moved), NEEDS_OPERATOR);
    assert!(data(&moved).join("store.redb").exists());
    put(&other, "still available");
    assert_eq!(soon(&other.client_url, &["get", "foreign"]), "");
}

#[test]
fn first_member_of_grown_cluster_rejoins() {
    let mut three = grown(&PACKAGED);
    detach_volume(&mut three[0]);
    put(&three[1], "without the first");
    three[0].restart();
    until("the first member to rejoin", || {
        // On a busy host, the leader may contact the member only after it has stopped listening.
        if let Some(status) = three[0].exit_status() {
            assert_eq!(status.code(), NEEDS_OPERATOR);
            detach_volume(&mut three[0]);
            three[0].restart();
        }
        let output = ctl(&["--endpoints", &three[0].client_url, "get", "key"]);
        text(&output.stdout) == "key\nx\n"
    });
    assert_rejoins(&mut three, 0);
}

#[test]
fn first_member_that_bootstrapped_again_stops_and_keeps_its_data() {
    let mut three = grown(&TIMING);
    detach_volume(&mut three[0]);
    three[1].kill();
    three[2].kill();
    three[0].restart();
    put(&three[0], "second cluster");
    three[1].restart();
    three[2].restart();
    assert_eq!(exit_code(&mut three[0]), NEEDS_OPERATOR);
    assert_has(&three[1], "key");
    three[1..].iter_mut().for_each(Server::kill);
    three[0].restart();
    assert_eq!(exit_code(&mut three[0]), NEEDS_OPERATOR);
    let marker = format!("{}/raft/duplicate", three[0].flag("--data-dir"));
    fs::remove_file(marker).expect("marker should exist");
    three[0].restart();
    assert_has(&three[0], "second cluster");
}

#[test]
fn empty_member_rejoins_restored_cluster() {
    let mut three = restored();
    detach_volume(&mut three[2]);
    put(&three[0], "without the last");
    three[2].restart();
    assert_rejoins(&mut three, 2);
}

#[test]
fn empty_member_rejoins_restored_cluster_that_boots_later() {
    let mut three = restored();
    boot_empty_member_first(&mut three);
    assert_rejoins(&mut three, 2);
}

#[test]
fn empty_member_takes_the_id_listed_at_its_address() {
    let mut three = with_moved_member();
    detach_volume(&mut three[2]);
    put(&three[0], "without the last");
    three[2].restart();
    assert_rejoins(&mut three, 2);
}

#[test]
fn empty_member_takes_its_id_from_cluster_that_boots_later() {
    let mut three = with_moved_member();
    boot_empty_member_first(&mut three);
    assert_rejoins(&mut three, 2);
}

#[test]
fn member_with_another_token_takes_no_id() {
    let mut three = with_moved_member();
    let id = id_at(&three[0], &peer_url(&three[2])).expect("member should be listed");
    detach_volume(&mut three[2]);
    put(&three[0], "without the last");
    let before = three[2].logged().len();
    three[2].set_flag("--initial-cluster-token", "another");
    three[2].restart();
    until("the member to report the token", || {
        three[2].logged()[before..].contains("has a different --initial-cluster-token")
    });
    until("the member to start", || {
        three[2].logged()[before..].contains("serving clients")
    });
    let logged = &three[2].logged()[before..];
    assert!(!logged.contains(&format!("id={id}")), "{logged}");
}

/// Only the re-added member has the newest entry, and it needs the vote of a member that was
/// offline while it was removed and added again.
#[test]
fn member_added_again_with_its_original_flags_can_be_elected() {
    let mut five = seeded(Server::group(&[&TIMING[..]; 5]));
    let url = peer_url(&five[1]);
    let id = id_at(&five[0], &url).expect("member should be listed");
    five[4].kill();
    detach_volume(&mut five[1]);
    let is_listed = || id_at(&five[0], &url).is_some();
    change_members(&five[0], &["remove", &id], || !is_listed());
    change_members(&five[0], &["add", "m1", "--peer-urls", &url], is_listed);
    five[1].restart();
    await_voters(&five[1], 5);

    five[3].kill();
    put(&five[1], "newest");
    five[0].kill();
    five[2].kill();
    five[3].restart();
    five[4].restart();
    assert_has(&five[4], "newest");
}

#[test]
fn returning_volumes_are_readmitted() {
    let mut three = three();
    let volumes = [1, 2].map(|index| {
        let volume = detach_volume(&mut three[index]);
        three[index].restart();
        await_voters(&three[index], 3);
        (index, volume)
    });
    put(&three[0], "newest");
    for (index, volume) in &volumes {
        attach_volume(&mut three[*index], volume);
        assert_has(&three[*index], "newest");
        await_voters(&three[*index], 3);
    }
    assert_rejoins(&mut three, 2);
}

/// The member that lost its log must not form a majority with the member that has never started,
/// because only the remaining member is certain to have all acknowledged writes.
#[test]
fn member_that_lost_its_log_does_not_campaign() {
    // The invalid flag keeps the third member from starting.
    let late = [&TIMING[..], &["--log-level", "invalid"]].concat();
    let mut three = Server::group(&[&TIMING, &TIMING, &late]);
    put(&three[1], "key");
    until("the member file", || member_file(&three[1]).exists());
    three[1].stop();
    three[0].kill();
    fs::remove_dir_all(data(&three[1]).join("raft")).expect("directory should exist");
    let before = three[1].logged().len();
    three[1].restart();
    assert_eq!(exit_code(&mut three[2]), Some(2));
    three[2].drop_flag("--log-level");
    three[2].restart();
    // An initial member waits ten seconds for the others before it takes part in an election.
    assert_never_has_leader(&three[1], before, Duration::from_secs(15));
    three[0].restart();
    assert_rejoins(&mut three, 1);
}

/// Waits for the warning that a server logs after many election timeouts without a leader, and
/// checks that the server accepts no write in the meantime.
fn assert_never_has_leader(server: &Server, log_offset: usize, at_least: Duration) {
    let began = Instant::now();
    let write = ["--command-timeout=1s", "put", "unsafe", "x"];
    until("the server to report that it has no leader", || {
        let output = ctl(&[&["--endpoints", &server.client_url][..], &write].concat());
        assert!(!output.status.success(), "the server accepted a write");
        let logged = &server.logged()[log_offset..];
        assert!(!logged.contains("became leader"), "{logged}");
        logged.contains("there is no leader") && began.elapsed() >= at_least
    });
}

#[test]
fn single_member_that_lost_its_log_serves_only_after_recovery() {
    let mut single = Server::ours_with(&TIMING);
    put(&single, "key");
    single.stop();
    fs::remove_dir_all(data(&single).join("raft")).expect("directory should exist");
    let before = single.logged().len();
    single.restart();
    assert_never_has_leader(&single, before, Duration::ZERO);
    single.stop();

    let dir = single.flag("--data-dir");
    let output = ctl(&["recover", "--data-dir", &dir, "--accept-data-loss"]);
    assert!(output.status.success(), "{}", text(&output.stderr));
    single.restart();
    assert_has(&single, "key");
    let second = join("second", &single);
    assert_has(&second, "key");
    await_voters(&second, 2);
}

#[test]
fn member_under_repair_rejects_requests_without_waiting() {
    let mut three = three();
    block_on(async {
        disable_elections(three.iter().map(Server::client)).await;
        let leader = leader(&three).await;
        // The repair cannot finish without the other follower.
        three[(leader + 1) % 3].kill();
        let wiped = &mut three[(leader + 2) % 3];
        wiped.kill();
        fs::remove_dir_all(data(wiped)).expect("directory should exist");
        // The request timeout is derived from this one, and exceeds the timeout of the test.
        wiped.set_flag("--election-timeout", "600000");
        wiped.restart();

        let mut client = wiped.kv().await;
        let request = PutRequest {
            key: "key".into(),
            ..PutRequest::default()
        };
        let status = client.put(request).await.expect_err("write should fail");
        assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
    });
}

#[test]
fn unwritable_member_file_is_reported_only_without_wait_for_all() {
    let mut three = Server::group(&[&TIMING, &PACKAGED, &TIMING]);
    put(&three[0], "key");
    for server in &mut three[..2] {
        block_member_file(server);
    }
    for server in &mut three[..2] {
        server.restart();
    }
    let is_reported = |server: &Server| server.logged().contains("data.member");
    until("the warning", || is_reported(&three[0]));
    put(&three[1], "later");
    three[1].stop();
    assert!(!is_reported(&three[1]));
}

/// Stops the server and makes its member file unwritable, even for root.
fn block_member_file(server: &mut Server) {
    until("the member file", || member_file(server).exists());
    server.stop();
    fs::remove_file(member_file(server)).expect("file should exist");
    fs::create_dir(data(server).with_extension("member.tmp")).expect("path should be unused");
}
