//! Tests the `member` commands (add, remove, promote and update) against a running cluster.

use littleraft_test_support::{until, until_some};
use serde_json::Value;

use crate::common::{SHORT_ELECTION, Server, free_url};
use crate::ctl::{ctl_at, rejected, retry, text};

fn endpoints(servers: &[&Server]) -> String {
    let urls: Vec<&str> = servers.iter().map(|server| &server.client_url[..]).collect();
    urls.join(",")
}

/// Returns the columns of `member list`: id, status, name, peer URL, client URL, is learner.
fn members(endpoints: &str) -> Vec<Vec<String>> {
    let list = retry(endpoints, &["member", "list"]);
    let columns = |line: &str| line.split(", ").map(Into::into).collect();
    list.lines().map(columns).collect()
}

fn row(endpoints: &str, peer_url: &str) -> Option<Vec<String>> {
    let rows = members(endpoints);
    rows.into_iter().find(|row| row[3] == peer_url)
}

fn is_voter(endpoints: &str, peer_url: &str) -> bool {
    row(endpoints, peer_url).is_some_and(|row| row[1] == "started" && row[5] == "false")
}

fn leader(endpoints: &str) -> Option<String> {
    let status = ctl_at(endpoints, &["status", "-w", "json"]);
    let status: Value = serde_json::from_slice(&status.stdout).ok()?;
    let leader = status[0]["Status"]["leader"].as_u64()?;
    Some(format!("{leader:x}"))
}

fn exit_code(server: &mut Server) -> Option<i32> {
    until_some("the server to exit", || server.exit_status()).code()
}

#[test]
fn member_is_added_catches_up_and_is_removed() {
    // A joining server does not need the cluster token.
    let servers = Server::three_with_elections(&["--initial-cluster-token", "own"]);
    let all = endpoints(&servers.iter().collect::<Vec<_>>());
    for n in 0..20 {
        retry(&all, &["put", &format!("key{n}"), "x"]);
    }
    until("all members to publish their URLs", || {
        members(&all).iter().all(|row| row[4].starts_with("http"))
    });

    let peer = free_url();
    let added = retry(&all, &["member", "add", "four", "--peer-urls", &peer]);
    let cluster = servers[0].flag("--initial-cluster");
    assert!(added.contains(" added to cluster "), "{added}");
    assert!(added.contains("ETCD_NAME=\"four\""), "{added}");
    assert!(added.contains(&format!("four={peer}")), "{added}");
    assert!(added.contains("ETCD_INITIAL_CLUSTER_STATE=\"existing\""), "{added}");
    let unstarted = row(&all, &peer).expect("member should be listed");
    assert_eq!(unstarted[1..3], ["unstarted", ""]);
    // `member list` shows the new member's name only after that member has started. Start it with
    // the flags that `member add` printed.
    // A member learns of its removal when its election timeout expires.
    let mut four = Server::joining("four", &peer, &cluster, &SHORT_ELECTION);
    until("the new member to become a voter", || is_voter(&all, &peer));
    assert_eq!(retry(&four.client_url, &["get", "key7"]), "key7\nx\n");
    let listed = row(&four.client_url, &peer).expect("member should be listed");
    assert_eq!(listed[1..5], ["started", "four", &peer, &four.client_url]);
    assert_eq!(members(&four.client_url), members(&all), "all members should agree");

    // The new member keeps its identity after a restart, even if it is restarted with the flags of
    // an initial member.
    four.kill();
    four.set_flag("--initial-cluster-state", "new");
    four.restart();
    until("the member to restart", || ctl_at(&four.client_url, &["get", "key7"]).status.success());

    let removed = retry(&all, &["member", "remove", &listed[0]]);
    assert!(
        removed.contains(&format!("Member {:>16} removed from cluster", listed[0])),
        "{removed}"
    );
    assert_eq!(exit_code(&mut four), Some(0), "{}", four.logged());
    assert!(
        four.logged().contains("was permanently removed from the cluster"),
        "{}",
        four.logged()
    );
    assert!(row(&all, &peer).is_none());
    four.restart();
    assert_eq!(exit_code(&mut four), Some(0), "{}", four.logged());

    // A server with an empty data directory joins with the old member's address, and therefore gets
    // the old member's ID.
    drop(four);
    retry(&all, &["member", "add", "again", "--peer-urls", &peer]);
    assert_eq!(row(&all, &peer).expect("member should be listed")[1], "unstarted");
    let readded = Server::joining("again", &peer, &cluster, &[]);
    until("the new member to become a voter", || is_voter(&all, &peer));
    assert_eq!(retry(&readded.client_url, &["get", "key7"]), "key7\nx\n");
}

/// As with etcd, service units often pass the bootstrap flags only on the first start.
#[test]
fn member_restarts_without_bootstrap_flags() {
    let mut servers = Server::three_with(&["--initial-cluster-token", "own"]);
    let all = endpoints(&servers[..2].iter().collect::<Vec<_>>());
    retry(&all, &["put", "key", "x"]);
    until("all members to publish their URLs", || {
        members(&all).iter().all(|row| row[4].starts_with("http"))
    });
    let before = members(&all);
    let last = &mut servers[2];
    last.kill();
    for suffix in ["", "-token"] {
        last.drop_flag(&format!("--initial-cluster{suffix}"));
    }
    last.drop_flag("--initial-advertise-peer-urls");
    last.restart();
    assert_eq!(retry(&last.client_url, &["get", "key"]), "key\nx\n");
    assert_eq!(members(&last.client_url), before);
}

/// The current leader joined the cluster while another member was down. When that member restarts,
/// it can obtain the leader's address only from the leader itself.
#[test]
fn returning_member_follows_leader_added_in_its_absence() {
    let mut servers = Server::three_with_elections(&[]);
    let all = endpoints(&servers[..2].iter().collect::<Vec<_>>());
    retry(&all, &["put", "key", "x"]);
    until("all members to publish their URLs", || {
        members(&all).iter().all(|row| row[4].starts_with("http"))
    });
    servers[2].kill();
    let peer = free_url();
    retry(&all, &["member", "add", "four", "--peer-urls", &peer]);
    let cluster = servers[0].flag("--initial-cluster");
    let four = Server::joining("four", &peer, &cluster, &[]);
    until("the new member to become a voter", || is_voter(&all, &peer));
    let id = row(&all, &peer).expect("member should be listed").swap_remove(0);
    until("the new member to become leader", || {
        ctl_at(&all, &["move-leader", &id]);
        leader(&all).as_ref() == Some(&id)
    });
    retry(&four.client_url, &["put", "key", "y"]);
    servers[2].restart();
    assert_eq!(retry(&servers[2].client_url, &["get", "key"]), "key\ny\n");
}

#[test]
fn initial_member_with_lost_disk_is_replaced_at_same_address() {
    let mut servers = Server::three_with_elections(&[]);
    let all = endpoints(&servers.iter().collect::<Vec<_>>());
    retry(&all, &["put", "key", "x"]);
    let peer = servers[2].flag("--listen-peer-urls");
    let id = row(&all, &peer).expect("member should be listed").swap_remove(0);
    servers[2].kill();
    std::fs::remove_dir_all(servers[2].flag("--data-dir")).expect("path should exist");
    retry(&all, &["member", "remove", &id]);
    retry(&all, &["member", "add", "m2", "--peer-urls", &peer]);
    servers[2].set_flag("--initial-cluster-state", "existing");
    servers[2].restart();
    until("the new member to become a voter", || is_voter(&all, &peer));
    assert_eq!(retry(&servers[2].client_url, &["get", "key"]), "key\nx\n");
}

#[test]
fn promote_move_leader_and_update_peer_url() {
    let members = Server::three();
    let all = endpoints(&members.iter().collect::<Vec<_>>());
    retry(&all, &["put", "key", "x"]);
    let peer = free_url();
    let added = retry(&all, &["member", "add", "four", "--learner", "--peer-urls", &peer]);
    assert!(added.contains(" added as learner to cluster "), "{added}");
    let id = row(&all, &peer).expect("member should be listed").swap_remove(0);
    let not_ready = "etcdserver: can only promote a learner member which is in sync with leader";
    let output = rejected(&all, &["member", "promote", &id], not_ready);
    assert_eq!(output.status.code(), Some(1));

    let cluster = members[0].flag("--initial-cluster");
    let mut four = Server::joining("four", &peer, &cluster, &[]);
    let promoted = retry(&all, &["member", "promote", &id]);
    assert!(promoted.contains(&format!("Member {id:>16} promoted in cluster")), "{promoted}");
    until("the new member to become a voter", || is_voter(&all, &peer));

    let servers = [&members[0], &members[1], &members[2], &four];
    let all = endpoints(&servers);
    let from = leader(&all).expect("cluster should have a leader");
    let moved = retry(&all, &["move-leader", &id]);
    assert_eq!(moved, format!("Leadership transferred from {from} to {id}\n"));
    assert_eq!(leader(&four.client_url), Some(id.clone()));
    // The leader is now the fourth server, which is not among the endpoints.
    let others = endpoints(&members.iter().collect::<Vec<_>>());
    let reason = "no leader endpoint given at --endpoints";
    rejected(&others, &["move-leader", &from], reason);

    // The restart of the leader requires an election.
    retry(&all, &["timing", "set", "--election=1s"]);
    let new_peer = free_url();
    let updated = retry(&all, &["member", "update", &id, "--peer-urls", &new_peer]);
    assert!(updated.contains(&format!("Member {id:>16} updated in cluster")), "{updated}");
    four.kill();
    four.set_flag("--listen-peer-urls", &new_peer);
    four.set_flag("--initial-advertise-peer-urls", &new_peer);
    four.set_flag("--initial-cluster", &format!("{cluster},four={new_peer}"));
    four.restart();
    until("the member to restart", || ctl_at(&four.client_url, &["get", "key"]).status.success());
    assert_eq!(row(&all, &new_peer).expect("member should be listed")[0], id);
}

#[test]
fn priority_moves_leadership() {
    let servers = Server::three_with_elections(&[]);
    let all = endpoints(&servers.iter().collect::<Vec<_>>());
    retry(&all, &["put", "key", "x"]);
    let first = leader(&all);
    let mut ids = members(&all).into_iter().map(|row| row[0].clone());
    let id = ids.find(|id| Some(id) != first.as_ref()).unwrap();
    retry(&all, &["member", "set-priority", &id, "7"]);
    until("the transfer", || leader(&all).as_ref() == Some(&id));
    until("the metric", || {
        let mut responses =
            servers.iter().map(|server| crate::common::http(server.address(), "/metrics"));
        responses.any(|response| response.contains("\nlittle_raft_priority 7\n"))
    });
    rejected(&all, &["member", "set-priority", "77", "1"], "member not found");
}

#[test]
fn timing_change_applies_to_all_members() {
    let servers = Server::three_with_elections(&[]);
    let all = endpoints(&servers.iter().collect::<Vec<_>>());
    let first = retry(&all, &["timing", "get"]);
    assert!(first.starts_with("heartbeat 50ms, election 1s (from this replica's flags"), "{first}");
    let set = retry(&all, &["timing", "set", "--heartbeat", "60ms", "--election", "900ms"]);
    assert_eq!(set, "heartbeat 60ms, election 900ms (all replicas)\n");
    let one = retry(&all, &["timing", "set", "--election=1s"]);
    assert_eq!(one, "heartbeat 60ms, election 1s (all replicas)\n");
    for server in &servers {
        let actual = retry(&server.client_url, &["timing", "get"]);
        assert_eq!(actual, "heartbeat 60ms, election 1s (all replicas)\n");
    }
}

/// None of these commands changes anything.
#[test]
fn invalid_arguments_are_reported() {
    let server = Server::single_with(&["--election-timeout=400"]);
    let all = endpoints(&[&server]);
    retry(&all, &["put", "key", "x"]);
    until("the member to publish its URL", || members(&all)[0][4].starts_with("http"));
    let own = members(&all)[0][0].clone();
    let peer = server.flag("--listen-peer-urls");
    let before = (members(&all), retry(&all, &["timing", "get"]));
    let cases: &[(&[&str], i32, &str)] = &[
        (
            &["member", "remove", "77"],
            1,
            "etcdserver: member not found: 77; run `member list` to see the IDs",
        ),
        (&["member", "promote", "77"], 1, "etcdserver: member not found"),
        (
            &["member", "update", "77", "--peer-urls=http://h:1"],
            1,
            "etcdserver: member not found: 77 http://h:1; run `member list` to see the IDs",
        ),
        (&["member", "promote", &own], 1, "etcdserver: can only promote a learner member"),
        (
            &["member", "remove", &own],
            1,
            "etcdserver: re-configuration failed due to not enough started members",
        ),
        (&["member", "add", "x", "--peer-urls", &peer], 1, "etcdserver: Peer URLs already exists"),
        (
            &["member", "add", "x", "--peer-urls=nonsense"],
            1,
            "etcdserver: given member URLs are invalid: x nonsense; expected a single URL such as \
             http://10.0.0.4:2380",
        ),
        (
            &["member", "add", "x", "--peer-urls=http://10.0.0.256:1"],
            1,
            "etcdserver: given member URLs are invalid",
        ),
        (
            &["member", "add", "x", "--peer-urls=http://0.0.0.0:1"],
            1,
            "etcdserver: given member URLs are invalid",
        ),
        (
            &["member", "add", "x", "--peer-urls=https://h:1"],
            1,
            "etcdserver: given member URLs are invalid",
        ),
        (
            &["member", "add", "x", "--peer-urls=http://h:1,http://h:2"],
            1,
            "etcdserver: given member URLs are invalid",
        ),
        (&["member", "add", "x"], 2, "--peer-urls"),
        (
            &["member", "remove", "node1"],
            2,
            "bad member ID arg \"node1\" (invalid digit found in string), expecting ID in Hex",
        ),
        (&["member", "remove"], 2, "<ID>"),
        (
            &["move-leader", "77"],
            1,
            "etcdserver: bad leader transferee: 77; the target must be a voter that is not a \
             witness",
        ),
        (&["move-leader", "x"], 2, "bad member ID arg \"x\""),
        (&["timing", "set"], 2, "--heartbeat"),
        (&["timing", "set", "--heartbeat=fast"], 2, "expected a duration such as 500ms, 5s or 1m"),
        (&["timing", "set", "--heartbeat=0s"], 2, "must be greater than zero"),
        (&["timing", "set", "--heartbeat=50"], 2, "missing unit (for example, 50ms)"),
        (
            &["timing", "set", "--heartbeat=100ms"],
            1,
            "the election timeout 400ms must be at least five times the heartbeat interval \
             100ms, so that a lost heartbeat does not trigger an election; nothing was changed",
        ),
        (
            &["timing", "set", "--election=1000m"],
            1,
            "is out of range (at most 600s); nothing was changed",
        ),
        (
            &["timing", "set", "--heartbeat=1ms", "--election=5ms"],
            1,
            "the election timeout at least 10ms",
        ),
    ];
    for (args, code, message) in cases {
        let rejected = ctl_at(&all, args);
        let stderr = text(&rejected.stderr);
        assert!(stderr.contains(message), "{args:?}: {stderr}");
        assert_eq!(rejected.status.code(), Some(*code), "{args:?}: {stderr}");
        assert_eq!((members(&all), retry(&all, &["timing", "get"])), before, "{args:?}");
    }
}

/// A majority of the remaining voters must be running after a removal. A failed member can
/// therefore be removed, but a member that is needed for the quorum cannot.
#[test]
fn removal_that_would_lose_quorum_is_rejected() {
    let mut servers = Server::three_with_elections(&[]);
    let all = endpoints(&[&servers[0], &servers[1]]);
    retry(&all, &["put", "key", "x"]);
    until("all members to publish their URLs", || {
        members(&all).iter().all(|row| row[4].starts_with("http"))
    });
    let id = |server: &Server| {
        row(&all, &server.flag("--listen-peer-urls"))
            .expect("member should be listed")
            .swap_remove(0)
    };
    let needed = id(&servers[1]);
    let stopped = id(&servers[2]);
    servers[2].kill();
    retry(&all, &["get", "key"]);
    let reason = "etcdserver: unhealthy cluster";
    rejected(&all, &["member", "remove", &needed], reason);
    retry(&all, &["member", "remove", &stopped]);
    assert_eq!(members(&all).len(), 2);

    // A server can remove itself and still respond to the request.
    retry(&servers[1].client_url, &["member", "remove", &needed]);
    assert_eq!(exit_code(&mut servers[1]), Some(0), "{}", servers[1].logged());
    assert_eq!(members(&servers[0].client_url).len(), 1);
}

#[test]
fn joining_member_logs_what_it_waits_for() {
    let server = Server::single();
    retry(&server.client_url, &["put", "key", "x"]);
    let peer = free_url();
    let cluster = server.flag("--initial-cluster");
    let joiner = Server::joining("two", &peer, &cluster, &[]);
    until("the log message", || {
        joiner
            .logged()
            .contains("does not list this member; if it is new, run `little-raft member add two")
    });
    assert!(!joiner.is_ready());
    assert_eq!(members(&server.client_url).len(), 1);
    retry(&server.client_url, &["member", "add", "two", "--peer-urls", &peer]);
    until("the new member to become a voter", || is_voter(&server.client_url, &peer));
    assert_eq!(retry(&joiner.client_url, &["get", "key"]), "key\nx\n");

    // The only other member in this server's `--initial-cluster` does not exist.
    let unreachable = format!("nobody={}", free_url());
    let mut joiner = Server::joining("lost", &free_url(), &unreachable, &[]);
    until("the log message", || joiner.logged().contains("no member has replied at 127.0.0.1:"));
    assert_eq!(joiner.stop().code(), Some(0));
}

/// A server can join without `member add` or a list of members, and can restart with a different
/// address before `member update`.
#[test]
fn member_joins_through_one_peer_and_changes_address() {
    let server = Server::single();
    retry(&server.client_url, &["put", "key", "x"]);
    let peer = free_url();
    let mut joiner = Server::joining_at("two", &peer, &server.flag("--listen-peer-urls"));
    until("the new member to become a voter", || is_voter(&server.client_url, &peer));
    assert_eq!(retry(&joiner.client_url, &["get", "key"]), "key\nx\n");

    joiner.kill();
    let actual = free_url();
    joiner.set_flag("--listen-peer-urls", &actual);
    joiner.set_flag("--advertise-peer-url", &actual);
    joiner.restart();
    retry(&joiner.client_url, &["put", "key", "y"]);
    until("the warning", || joiner.logged().contains("change the member's address"));
    let id = &row(&server.client_url, &peer).expect("old address should be listed")[0];
    retry(&server.client_url, &["member", "update", id, "--peer-urls", &actual]);
    assert!(is_voter(&joiner.client_url, &actual));
}

/// Moves a member with `member update`, and passes the cluster's first member and the old peer URL
/// to `start`.
fn reuse_old_address(start: impl Fn(&Server, &str) -> Server) {
    let mut servers = Server::three_with_elections(&[]);
    let all = endpoints(&[&servers[0], &servers[1]]);
    retry(&all, &["put", "key", "x"]);
    let old = servers[2].flag("--listen-peer-urls");
    let new = free_url();
    let id = &row(&all, &old).expect("member should be listed")[0];
    retry(&all, &["member", "update", id, "--peer-urls", &new]);
    servers[2].stop();
    servers[2].set_flag("--listen-peer-urls", &new);
    servers[2].set_flag("--initial-advertise-peer-urls", &new);
    servers[2].restart();
    until("the moved member", || servers[2].is_ready());

    let four = start(&servers[0], &old);
    until("the new member to become a voter", || is_voter(&all, &old));
    assert_eq!(retry(&four.client_url, &["get", "key"]), "key\nx\n");
    assert_eq!(&row(&all, &new).expect("member should be listed")[0], id);
    assert_eq!(members(&all).len(), 4);
}

#[test]
fn old_address_of_a_moved_member_can_be_added() {
    reuse_old_address(|first, old| {
        let add = ["member", "add", "four", "--peer-urls", old];
        retry(&first.client_url, &add);
        let members = format!("m0={}", first.flag("--listen-peer-urls"));
        Server::joining("four", old, &members, &[])
    });
}

#[test]
fn old_address_of_a_moved_member_can_join() {
    reuse_old_address(|first, old| {
        Server::joining_at("four", old, &first.flag("--listen-peer-urls"))
    });
}

#[test]
fn added_member_may_have_another_token() {
    let server = Server::single_with(&["--initial-cluster-token", "own"]);
    let peer = free_url();
    let cluster = server.flag("--initial-cluster");
    let add = ["member", "add", "two", "--peer-urls", &peer];
    retry(&server.client_url, &add);
    let joiner = Server::joining("two", &peer, &cluster, &["--initial-cluster-token=other"]);
    until("the new member to become a voter", || joiner.is_ready());
}
