//! When self-healing is disabled, the other members ignore a replica whose data was wiped. The
//! wiped replica logs the reason and the remedy. So do the other members if it contacts them, which
//! it does only until it receives the leader's first message.

use std::fs;

use crate::common::Server;
use crate::ctl::{members, soon, until};

const OF_ANOTHER: &str =
    "remove the sender from the cluster, move its directory aside and add it as a new member";
const OF_ITSELF: &str =
    "remove this replica from the cluster, move its directory aside and add it as a new member";

/// Returns how many times the server has logged `advice`.
fn count_logged(server: &Server, advice: &str) -> usize {
    server.logged().matches(advice).count()
}

#[test]
fn p51_wiped_replica_logs_a_remedy_that_works() {
    let mut three = Server::three_with(&["--self-healing=false"]);
    let urls: Vec<String> = three
        .iter()
        .map(|server| server.client_url.clone())
        .collect();
    let (all, others) = (urls.join(","), urls[..2].join(","));
    soon(&all, &["put", "key", "x"]);
    let is_known = || members(&all).iter().any(|row| row.contains(&urls[2]));
    until("the last member to be listed", is_known);
    let peer = three[2].flag("--listen-peer-urls");
    let data = three[2].flag("--data-dir");
    three[2].kill();
    fs::remove_dir_all(&data).expect("path should exist");
    three[2].restart();
    until("the wiped member to log the remedy", || {
        count_logged(&three[2], OF_ITSELF) > 0
    });
    // These writes take many heartbeats.
    for number in 0..30 {
        soon(&others, &["put", &format!("key{number}"), "x"]);
    }
    assert!(
        count_logged(&three[2], OF_ITSELF) <= 2,
        "{}",
        three[2].logged()
    );
    assert_eq!(
        count_logged(&three[2], OF_ANOTHER),
        0,
        "the other members are healthy"
    );
    assert!(
        three[..2]
            .iter()
            .all(|server| count_logged(server, OF_ANOTHER) <= 1)
    );

    three[2].kill();
    let list = members(&others);
    let row = list.iter().find(|row| row.contains(&peer));
    let id = row.and_then(|row| row.split(", ").next());
    soon(
        &others,
        &["member", "remove", id.expect("member should be listed")],
    );
    fs::remove_dir_all(&data).expect("path should exist");
    soon(&others, &["member", "add", "m2", "--peer-urls", &peer]);
    three[2].set_flag("--initial-cluster-state", "existing");
    three[2].restart();
    assert_eq!(soon(&urls[2], &["get", "key"]), "key\nx\n");
}
