//! Members that start with an empty, outdated or foreign data directory. In each case, the operator
//! only starts the member again with the same command.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};
use littleraft_api::health::HealthCheckRequest;
use littleraft_api::health::health_check_response::ServingStatus;
use littleraft_api::health::health_client::HealthClient;
use littleraft_test_support::{free_address, until};
use tempfile::TempDir;

use crate::accounts::Accounts;
use crate::cluster::leader;
use crate::common::timeouts::{block_on, poll};
use crate::common::{
    Server, TIMEOUT, disable_elections, free_url, http, temp_dir, try_http, when_available,
};
use crate::ctl::{ctl, members, retry, text};
use crate::transcript::CHEAP_PASSWORDS;

/// Rejoining needs a stable leader, which a shorter timeout prevents on a busy host.
pub const TIMING: [&str; 3] = ["--heartbeat-interval=50", "--election-timeout", "400"];
/// The start of the message that a member logs while it cannot enter a cluster.
const WAITING: &str = "cannot enter a cluster yet";
/// The exit code that systemd does not restart.
pub const NEEDS_OPERATOR: Option<i32> = Some(3);

fn data(server: &Server) -> PathBuf {
    server.flag("--data-dir").into()
}

fn member_file(server: &Server) -> PathBuf {
    data(server).with_extension("member")
}

pub fn peer_url(server: &Server) -> String {
    server.flag("--initial-advertise-peer-urls")
}

/// Kills the server and removes its data directory and its member file. Returns their new location.
pub fn detach_volume(server: &mut Server) -> TempDir {
    server.kill();
    let volume = temp_dir();
    fs::rename(data(server), volume.path().join("data")).expect("directory should exist");
    if member_file(server).exists() {
        fs::rename(member_file(server), volume.path().join("data.member"))
            .expect("file should exist");
    }
    volume
}

/// Removes everything from the data directory of a stopped server, except its store.
fn remove_log(server: &Server) {
    let state = data(server).join("state");
    let aside = server.dir.path().join("state");
    fs::rename(&state, &aside).expect("directory should exist");
    fs::remove_dir_all(data(server)).expect("directory should exist");
    fs::create_dir(data(server)).expect("directory should be created");
    fs::rename(&aside, &state).expect("directory should exist");
}

/// Restarts the server, and waits until it logs `message`.
fn restart_until_logged(server: &mut Server, message: &str) {
    let before = server.logged().len();
    server.restart();
    until(message, || server.logged()[before..].contains(message));
}

/// Replaces the volume of the server with `volume`, and restarts the server.
fn attach_volume(server: &mut Server, volume: &TempDir) {
    detach_volume(server);
    fs::rename(volume.path().join("data"), data(server)).expect("directory should exist");
    fs::rename(volume.path().join("data.member"), member_file(server)).expect("file should exist");
    server.restart();
}

pub fn put(server: &Server, key: &str) {
    retry(&server.client_url, &["put", key, "x"]);
}

pub fn assert_has(server: &Server, key: &str) {
    assert_eq!(retry(&server.client_url, &["get", key]), format!("{key}\nx\n"));
}

/// Waits until the server has caught up with a cluster of `count` voters and no learners.
pub fn await_voters(server: &Server, count: usize) {
    until("all members to be voters", || {
        retry(&server.client_url, &["get", "key"]);
        let rows = members(&server.client_url);
        server.is_ready() && rows.len() == count && rows.iter().all(|row| row.ends_with("false"))
    });
}

/// Returns the ID that the cluster of `server` lists for a peer URL.
fn id_at(server: &Server, url: &str) -> Option<String> {
    retry(&server.client_url, &["get", "key"]);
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

pub fn exit_code(server: &mut Server) -> Option<i32> {
    until("the server to exit", || server.exit_status().is_some());
    server.exit_status().and_then(|status| status.code())
}

/// Writes a key, and waits until every member is a voter and has its member file.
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
    seeded(Server::three_with_elections(&TIMING))
}

/// Starts a server that joins the cluster of `member`.
fn join(name: &str, member: &Server) -> Server {
    Server::joining_with(name, &free_url(), &peer_url(member), &TIMING)
}

/// Grows a cluster from one member to three, as kubeadm does.
fn grow_to_three() -> Vec<Server> {
    let mut servers = vec![Server::single_with(&TIMING)];
    put(&servers[0], "key");
    for name in ["second", "third"] {
        let server = join(name, &servers[0]);
        await_voters(&server, servers.len() + 1);
        servers.push(server);
    }
    seeded(servers)
}

/// Saves a backup of a cluster in `dir`, and then destroys the cluster. Returns the backup's path.
fn back_up_and_destroy(servers: &mut [Server], dir: &TempDir) -> String {
    let backup = dir.path().join("backup").display().to_string();
    retry(&servers[0].client_url, &["snapshot", "save", &backup]);
    for server in servers {
        detach_volume(server);
    }
    backup
}

/// Restores a backup into an empty volume, and restarts the server.
fn restore(server: &mut Server, backup: &str) {
    let flags = ["--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls"];
    let flags = flags.map(|flag| format!("{flag}={}", server.flag(flag)));
    let flags = flags.each_ref().map(String::as_str);
    let output = ctl(&[&["snapshot", "restore", backup][..], &flags].concat());
    assert!(output.status.success(), "{}", text(&output.stderr));
    server.restart();
}

/// Returns a cluster that was restored from a backup.
fn restored() -> Vec<Server> {
    let mut servers = three();
    let dir = temp_dir();
    let backup = back_up_and_destroy(&mut servers, &dir);
    for server in &mut servers {
        restore(server, &backup);
    }
    seeded(servers)
}

/// Returns a cluster whose last member has moved, so that its ID does not follow from its flags.
fn with_moved_member() -> Vec<Server> {
    let mut servers = three();
    let old = peer_url(&servers[2]);
    let new = free_url();
    let id = id_at(&servers[0], &old).expect("member should be listed");
    servers[2].kill();
    let is_moved = || id_at(&servers[0], &new).is_some();
    change_members(&servers[0], &["update", &id, "--peer-urls", &new], is_moved);
    let initial_cluster = servers[2].flag("--initial-cluster").replace(&old, &new);
    servers[2].set_flag("--initial-cluster", &initial_cluster);
    servers[2].set_flag("--initial-advertise-peer-urls", &new);
    servers[2].set_flag("--listen-peer-urls", &new);
    servers[2].restart();
    await_voters(&servers[2], 3);
    servers
}

/// Checks that the member `index` has the cluster's data, and that its vote counts.
pub fn assert_rejoins(servers: &mut [Server], index: usize) {
    assert_has(&servers[index], "key");
    await_voters(&servers[index], 3);
    servers[(index + 1) % 3].kill();
    put(&servers[index], "its vote counts");
}

/// Replaces the last member's volume during a power failure, and boots that member first.
fn boot_empty_member_first(servers: &mut [Server]) {
    servers[0].kill();
    servers[1].kill();
    detach_volume(&mut servers[2]);
    restart_until_logged(&mut servers[2], WAITING);
    servers[0].restart();
    servers[1].restart();
}

#[test]
fn store_of_another_cluster_is_rejected() {
    let mut moved = Server::single_with(&TIMING);
    let other = Server::single_with(&TIMING);
    put(&moved, "foreign");
    put(&other, "key");
    moved.stop();
    remove_log(&moved);
    moved.set_flag("--join", &peer_url(&other));
    restart_until_logged(&mut moved, "it belongs to another cluster");
    assert!(!moved.is_ready());
    assert!(data(&moved).join("state/store.redb").exists());
    put(&other, "still available");
    assert_eq!(retry(&other.client_url, &["get", "foreign"]), "");
}

#[test]
fn first_member_of_grown_cluster_rejoins() {
    let mut servers = grow_to_three();
    servers[0].kill();
    fs::remove_dir_all(data(&servers[0])).expect("directory should exist");
    put(&servers[1], "without the first");
    servers[0].restart();
    assert_has(&servers[0], "key");
    await_voters(&servers[0], 3);

    // Without its member file, it needs the address of another member.
    detach_volume(&mut servers[0]);
    let second = peer_url(&servers[1]);
    servers[0].set_flag("--join", &second);
    servers[0].restart();
    assert_rejoins(&mut servers, 0);
}

#[test]
fn first_member_that_bootstrapped_again_stops_and_keeps_its_data() {
    let mut servers = grow_to_three();
    detach_volume(&mut servers[0]);
    servers[1].kill();
    servers[2].kill();
    servers[0].restart();
    put(&servers[0], "second cluster");
    servers[1].restart();
    servers[2].restart();
    assert_eq!(exit_code(&mut servers[0]), NEEDS_OPERATOR);
    assert_has(&servers[1], "key");
    servers[1..].iter_mut().for_each(Server::kill);
    servers[0].restart();
    assert_eq!(exit_code(&mut servers[0]), NEEDS_OPERATOR);
    let marker = format!("{}/duplicate", servers[0].flag("--data-dir"));
    fs::remove_file(marker).expect("marker should exist");
    servers[0].restart();
    assert_has(&servers[0], "second cluster");
}

#[test]
fn empty_member_rejoins_restored_cluster() {
    let mut servers = restored();
    detach_volume(&mut servers[2]);
    put(&servers[0], "without the last");
    servers[2].restart();
    assert_rejoins(&mut servers, 2);
}

#[test]
fn empty_member_rejoins_restored_cluster_that_boots_later() {
    let mut servers = restored();
    boot_empty_member_first(&mut servers);
    assert_rejoins(&mut servers, 2);
}

#[test]
fn empty_member_takes_the_id_listed_at_its_address() {
    let mut servers = with_moved_member();
    detach_volume(&mut servers[2]);
    put(&servers[0], "without the last");
    servers[2].restart();
    assert_rejoins(&mut servers, 2);
}

#[test]
fn empty_member_takes_its_id_from_cluster_that_boots_later() {
    let mut servers = with_moved_member();
    boot_empty_member_first(&mut servers);
    assert_rejoins(&mut servers, 2);
}

#[test]
fn reused_host_does_not_enter_its_former_cluster() {
    let mut servers = with_moved_member();
    let host = &mut servers[2];
    host.kill();
    fs::remove_dir_all(data(host)).expect("directory should exist");
    let only_member = format!("m2={}", peer_url(host));
    host.set_flag("--initial-cluster", &only_member);
    restart_until_logged(host, "ignoring cluster");

    detach_volume(host);
    host.set_flag("--initial-cluster", &format!("{only_member},new={}", free_url()));
    host.set_flag("--initial-cluster-state", "existing");
    restart_until_logged(host, "ignoring cluster");
    assert!(!host.is_ready());
}

#[test]
fn volume_does_not_start_in_a_cluster_with_the_default_token() {
    let mut server = Server::single_with(&["--initial-cluster-token", "production"]);
    put(&server, "key");
    server.kill();
    let url = free_url();
    let members = format!("default={url},other={}", free_url());
    server.drop_flag("--initial-cluster-token");
    server.set_flag("--initial-cluster", &members);
    server.set_flag("--initial-advertise-peer-urls", &url);
    restart_until_logged(&mut server, "a cluster with another token");
    assert_eq!(exit_code(&mut server), Some(1));
}

#[test]
fn member_with_another_token_takes_no_id() {
    let mut servers = with_moved_member();
    let id = id_at(&servers[0], &peer_url(&servers[2])).expect("member should be listed");
    detach_volume(&mut servers[2]);
    put(&servers[0], "without the last");
    servers[2].set_flag("--initial-cluster-token", "another");
    restart_until_logged(&mut servers[2], "has a different --initial-cluster-token");
    assert!(!servers[2].is_ready());
    servers[2].set_flag("--initial-cluster-state", "existing");
    servers[2].restart();
    assert_eq!(exit_code(&mut servers[2]), Some(1));
    let logged = servers[2].logged();
    assert!(!logged.contains(&format!("as member {id}")), "{logged}");
}

/// Only the re-added member has the newest entry, and it needs the vote of a member that was
/// offline while it was removed and added again.
#[test]
fn member_added_again_with_its_original_flags_can_be_elected() {
    let mut five = seeded(Server::cluster_with_elections(&[&TIMING[..]; 5]));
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
fn replaced_volume_stops_until_it_is_wiped() {
    let mut servers = three();
    let volume = detach_volume(&mut servers[2]);
    servers[2].restart();
    await_voters(&servers[2], 3);
    attach_volume(&mut servers[2], &volume);
    assert_eq!(exit_code(&mut servers[2]), NEEDS_OPERATOR);
    assert!(servers[2].logged().contains("has replaced this one"));
    detach_volume(&mut servers[2]);
    servers[2].restart();
    assert_rejoins(&mut servers, 2);
}

#[test]
fn wiped_member_rejoins_without_self_healing() {
    let mut servers = Server::three_with_elections(&["--self-healing=false"]);
    put(&servers[0], "key");
    await_voters(&servers[2], 3);
    detach_volume(&mut servers[2]);
    servers[2].restart();
    assert_rejoins(&mut servers, 2);
}

/// The member that lost its log must not form a majority with a lagging member, because only the
/// remaining member has all acknowledged writes.
#[test]
fn member_that_lost_its_log_does_not_vote() {
    let mut servers = three();
    servers[2].kill();
    put(&servers[1], "newest");
    servers[1].stop();
    servers[0].kill();
    remove_log(&servers[1]);
    restart_until_logged(&mut servers[1], WAITING);
    restart_until_logged(&mut servers[2], "there is no leader");
    assert!(!servers[1].is_ready() && !servers[2].is_ready());
    servers[0].restart();
    assert_has(&servers[1], "newest");
    assert_rejoins(&mut servers, 1);
}

#[test]
fn single_member_that_lost_its_log_is_restored_from_its_store() {
    let mut single = Server::single_with(&TIMING);
    put(&single, "key");
    single.stop();
    remove_log(&single);
    restart_until_logged(&mut single, "has a store but no log");
    assert_eq!(exit_code(&mut single), NEEDS_OPERATOR);

    let volume = detach_volume(&mut single);
    let store = volume.path().join("data/state/store.redb");
    let store = store.display().to_string();
    let dir = single.flag("--data-dir");
    let url = format!("--initial-advertise-peer-urls={}", peer_url(&single));
    let restore = ["snapshot", "restore", &store, "--data-dir", &dir, &url];
    assert!(text(&ctl(&restore).stderr).contains("add --skip-hash-check"));
    let output = ctl(&[&restore[..], &["--skip-hash-check"]].concat());
    assert!(output.status.success(), "{}", text(&output.stderr));
    single.restart();
    assert_has(&single, "key");
    let second = join("second", &single);
    assert_has(&second, "key");
    await_voters(&second, 2);
}

fn send_gateway_put(server: &Server) -> TcpStream {
    let mut gateway = TcpStream::connect(server.address()).expect("port should be open");
    let body = r#"{"key":"YQ=="}"#;
    let head = "Host: x\r\nConnection: close";
    let head = format!("{head}\r\nContent-Length: {}", body.len());
    let request = format!("POST /v3/kv/put HTTP/1.1\r\n{head}\r\n\r\n{body}");
    gateway.write_all(request.as_bytes()).unwrap();
    gateway
}

fn read_response(mut gateway: TcpStream) -> String {
    let mut response = String::new();
    gateway.set_read_timeout(Some(TIMEOUT)).unwrap();
    gateway.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn requests_on_a_rejoining_member_wait() {
    let mut servers = three();
    let clients = servers.iter().map(Server::client);
    let leader = block_on(async {
        disable_elections(clients).await;
        leader(&servers).await
    });
    // The member cannot rejoin without the other follower.
    let paused = (leader + 1) % 3;
    let wiped = (leader + 2) % 3;
    detach_volume(&mut servers[wiped]);
    servers[paused].pause();
    // The request timeout is derived from this one, and exceeds the timeout of the test.
    servers[wiped].set_flag("--election-timeout", "600000");
    restart_until_logged(&mut servers[wiped], WAITING);

    let wiped = &servers[wiped];
    let gateway = send_gateway_put(wiped);
    block_on(async {
        let mut client = wiped.kv().await;
        let request = PutRequest { key: "b".into(), ..PutRequest::default() };
        let put = tokio::spawn(async move { client.put(request).await });
        tokio::task::yield_now().await;
        assert!(http(wiped.address(), "/readyz").starts_with("HTTP/1.1 503"));
        servers[paused].resume();
        put.await.unwrap().expect("write should wait and succeed");
    });
    let response = read_response(gateway);
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[test]
fn requests_on_a_member_that_cannot_join_fail() {
    let server = Server::joining_with("alone", &free_url(), &free_url(), &TIMING);
    until("the member to wait", || server.logged().contains(WAITING));
    let gateway = send_gateway_put(&server);
    let put = block_on(async {
        let put = async { server.kv().await.put(PutRequest::default()).await };
        tokio::time::timeout(TIMEOUT, put).await
    });
    put.expect("request should not hang").unwrap_err();
    let response = read_response(gateway);
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.contains("no member has replied"), "{response}");
    assert!(is_ok(server.address(), "/livez"));
}

#[test]
fn restore_that_waits_for_a_lost_host_names_the_remedy() {
    let mut servers = three();
    let dir = temp_dir();
    let backup = back_up_and_destroy(&mut servers, &dir);
    let two = &mut servers[..2];
    for server in &mut *two {
        restore(server, &backup);
    }
    let remedy = "restore again into an empty --data-dir, with an --initial-cluster that omits it";
    let members = format!("m0={},m1={}", peer_url(&two[0]), peer_url(&two[1]));
    for server in &mut *two {
        until("the remedy", || {
            try_http(server.address(), "/health").is_ok_and(|response| response.contains(remedy))
        });
    }
    for server in &mut *two {
        server.kill();
        fs::remove_dir_all(data(server)).expect("directory should exist");
        server.set_flag("--initial-cluster", &members);
        restore(server, &backup);
    }
    assert_has(&two[0], "key");
}

fn is_ok(address: &str, path: &str) -> bool {
    try_http(address, path).is_ok_and(|response| response.starts_with("HTTP/1.1 200"))
}

/// The polling interval for a state that lasts only briefly.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[test]
fn rejoining_member_is_not_healthy_before_it_votes() {
    let mut servers = seeded(Server::three());
    let follower = (block_on(leader(&servers)) + 1) % 3;
    // The leader promotes members at its heartbeats, so rare ones delay the promotion.
    let heartbeat = Duration::from_secs(2);
    let election = Duration::from_secs(20);
    let set_timing = || async { servers[0].client().set_timing(heartbeat, election).await };
    block_on(when_available(set_timing)).expect("timing should be set");
    detach_volume(&mut servers[follower]);
    servers[follower].restart();
    let server = &servers[follower];
    let is_healthy = || is_ok(server.address(), "/health");
    let is_serving = || {
        let check = block_on(async {
            let mut client = HealthClient::new(server.channel().await);
            client.check(HealthCheckRequest::default()).await
        });
        check.is_ok_and(|response| response.get_ref().status() == ServingStatus::Serving)
    };
    // This is the request of `endpoint health`.
    let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    let can_read = || block_on(async { server.kv().await.range(request.clone()).await.is_ok() });
    let check = |what: &str, passes: &dyn Fn() -> bool| {
        poll(what, POLL_INTERVAL, passes);
        assert!(is_ok(server.address(), "/readyz/non_learner"), "{what}");
    };
    thread::scope(|scope| {
        scope.spawn(|| check("/health", &is_healthy));
        scope.spawn(|| check("gRPC health", &is_serving));
        scope.spawn(|| check("a read", &can_read));
    });
}

#[test]
fn permanent_learner_is_healthy_but_not_ready() {
    let first = Server::single();
    let url = free_url();
    let add = ["member", "add", "second", "--learner", "--peer-urls", &url];
    retry(&first.client_url, &add);
    let learner = Server::joining("second", &url, &first.flag("--initial-cluster"), &[]);
    until("/health", || is_ok(learner.address(), "/health"));
    retry(&learner.client_url, &["endpoint", "health"]);
    assert!(!learner.is_ready());
}

#[test]
fn rejoining_member_requires_authentication_for_dashboard_and_status() {
    let mut servers = seeded(Server::three_with(&CHEAP_PASSWORDS));
    let follower = (block_on(leader(&servers)) + 1) % 3;
    // These values delay the transfer of the auth state.
    let large = PutRequest {
        key: "large".into(),
        value: vec![b'x'; 1 << 20].into(),
        ..PutRequest::default()
    };
    for _ in 0..8 {
        let put = || async { servers[0].kv().await.put(large.clone()).await };
        block_on(when_available(put)).expect("put should succeed");
    }
    Accounts::at(&servers[0].client_url).enable_with_root();
    let dashboard = free_address().to_string();
    detach_volume(&mut servers[follower]);
    servers[follower].set_flag("--listen-dashboard-urls", &format!("http://{dashboard}"));
    servers[follower].restart();
    let server = &servers[follower];
    let dashboard_rejects = || {
        let response = try_http(&dashboard, "/about").unwrap_or_default();
        assert!(!response.starts_with("HTTP/1.1 200"), "{response}");
        response.starts_with("HTTP/1.1 401")
    };
    let status_rejects = || {
        let status = block_on(async {
            let mut client = MaintenanceClient::new(server.channel().await);
            client.status(StatusRequest {}).await
        });
        status.unwrap_err().message().contains("user name is empty")
    };
    thread::scope(|scope| {
        scope.spawn(|| poll("the dashboard", POLL_INTERVAL, dashboard_rejects));
        scope.spawn(|| poll("the status", POLL_INTERVAL, status_rejects));
    });
}

#[test]
fn restarted_voter_reports_its_status_without_a_quorum() {
    let mut servers = three();
    servers[0].stop();
    servers[1..].iter_mut().for_each(Server::kill);
    servers[0].restart();
    assert!(retry(&servers[0].client_url, &["status"]).contains("no leader"));
}

#[test]
fn unwritable_member_file_is_reported() {
    let mut servers = three();
    servers[0].stop();
    fs::remove_file(member_file(&servers[0])).expect("file should exist");
    // This makes the file unwritable even for root.
    fs::create_dir(data(&servers[0]).with_extension("member.tmp")).expect("path should be unused");
    restart_until_logged(&mut servers[0], "data.member");
    put(&servers[0], "later");
}
