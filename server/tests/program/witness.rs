//! Tests two full replicas and a witness, running as real processes. No acknowledged write may be
//! lost if either full replica fails.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_test_support::{eventually_async, until_some};
use serde_json::Value;

use crate::common::timeouts::{block_on, output, poll};
use crate::common::{PROGRAM, SHORT_ELECTION, Server, TWO_AND_A_WITNESS, free_url};
use crate::ctl::{ctl_at, rejected, retry, text};

const WITNESS: usize = 2;

fn status(server: &Server) -> Option<Value> {
    let output = ctl_at(&server.client_url, &["status", "-w", "json"]);
    let responses: Value = serde_json::from_slice(&output.stdout).ok()?;
    let status = responses[0]["Status"].clone();
    status.is_object().then_some(status)
}

/// Returns the index of the leader, which is a full replica.
fn leader(servers: &[Server]) -> usize {
    until_some("a leader", || {
        (0..WITNESS).find(|n| {
            let status = status(&servers[*n]);
            status.is_some_and(|status| status["leader"] == status["header"]["member_id"])
        })
    })
}

fn bytes_in(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).expect("path should be readable");
    let bytes = entries.map(|entry| {
        let entry = entry.expect("path should be readable");
        let metadata = match entry.metadata() {
            // The running server may delete a log segment after it has been listed.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return 0,
            metadata => metadata.expect("metadata should be readable"),
        };
        if metadata.is_dir() { bytes_in(&entry.path()) } else { metadata.len() }
    });
    bytes.sum()
}

fn count_keys(server: &Server) -> usize {
    let keys = retry(&server.client_url, &["get", "key", "--prefix", "--count-only"]);
    keys.trim().parse().expect("output should be a number")
}

/// Writes all keys and waits for each acknowledgment.
fn put_all(server: &Server, keys: impl IntoIterator<Item = String>, value: &str) {
    block_on(async {
        let mut kv = server.kv().await;
        for key in keys {
            let request = PutRequest {
                key: key.into(),
                value: value.to_owned().into(),
                ..PutRequest::default()
            };
            eventually_async(async || kv.put(request.clone()).await).await;
        }
    });
}

/// The test kills the leader at a time when only the leader and the witness have the newest
/// entries.
#[test]
fn witness_lets_either_full_replica_fail() {
    let mut servers = Server::cluster_with_elections(TWO_AND_A_WITNESS);
    let mut written = 0;
    let value = "x".repeat(10_000);
    let keys = |from: usize| (from..from + 10).map(|number| format!("key{number}"));
    for _ in 0..4 {
        let leader_index = leader(&servers);
        let other = 1 - leader_index;
        servers[other].pause();
        put_all(&servers[leader_index], keys(written), &value);
        written += 10;
        servers[leader_index].kill();
        servers[other].resume();
        assert_eq!(count_keys(&servers[other]), written, "all acknowledged keys should exist");
        put_all(&servers[other], keys(written), &value);
        written += 10;
        servers[leader_index].restart();
        assert_eq!(
            count_keys(&servers[leader_index]),
            written,
            "the restarted replica should catch up"
        );
    }
}

#[test]
fn witness_uses_little_disk_space() {
    let servers = Server::cluster(TWO_AND_A_WITNESS);
    let leader_index = leader(&servers);
    let keys = (0..300).map(|number| format!("key{}", number % 10));
    put_all(&servers[leader_index], keys, &"x".repeat(100_000));
    let used = |n: usize| bytes_in(&servers[n].dir.path().join("data"));
    let bytes = until_some("a small directory", || {
        let bytes = used(WITNESS);
        (bytes < 20 << 20).then_some(bytes)
    });
    println!(
        "30 MB were written: {bytes} bytes at the witness, {} at the leader",
        used(leader_index)
    );
    assert!(!servers[WITNESS].dir.path().join("data/state/store.redb").exists());
}

#[test]
fn witness_identifies_itself_and_redirects_clients() {
    let servers = Server::cluster(TWO_AND_A_WITNESS);
    let leader_index = leader(&servers);
    let full = &servers[leader_index].client_url;
    let witness = &servers[WITNESS].client_url;
    let follows = until_some("the witness to know the leader", || {
        status(&servers[WITNESS]).filter(|status| status["leader"].is_u64())
    });
    assert_eq!(follows["isWitness"], true);
    let reason = format!(
        "a witness and has no data: try another member, such as the leader, m{leader_index}, "
    );
    for args in [
        &["get", "a"][..],
        &["put", "a", "b"],
        &["del", "a"],
        &["member", "list"],
        &["timing", "get"],
    ] {
        rejected(witness, args, &reason);
    }
    // A request that a witness rejects is safe to retry on another endpoint, even if it is a write,
    // because a witness never applies client requests.
    let both = format!("{witness},{full}");
    assert_eq!(retry(&both, &["put", "a", "b"]), "OK\n");
    assert_eq!(retry(&both, &["get", "a"]), "a\nb\n");

    let rows = retry(full, &["member", "list"]);
    for (n, line) in rows.lines().enumerate() {
        let row: Vec<&str> = line.split(", ").collect();
        let is_witness = row[2] == "m2";
        assert_eq!(row[6], is_witness.to_string(), "{n}: {row:?}");
        assert_eq!(row[1], "started", "{row:?}");
        let to_witness = ["move-leader", row[0]];
        if is_witness {
            assert_eq!(row[4], "", "a witness should publish no client URL");
            rejected(full, &to_witness, "a witness cannot become leader");
        }
    }
    let output = retry(&both, &["status", "-w", "table"]);
    assert!(output.contains("IS WITNESS"), "{output}");
}

#[test]
fn witness_joins_and_leaves() {
    let first = Server::single();
    let members = first.flag("--initial-cluster");
    retry(&first.client_url, &["put", "key", "x"]);
    let join = |name: &str, flags: &[&str]| {
        let peer = free_url();
        let add = ["member", "add", name, "--peer-urls", &peer];
        let added = retry(&first.client_url, &[&add[..], flags].concat());
        // A member learns of its removal when its election timeout expires.
        let joined = Server::joining(name, &peer, &members, &[flags, &SHORT_ELECTION].concat());
        until_some("the new member to become a voter", || {
            let rows = retry(&first.client_url, &["member", "list"]);
            let is_match =
                |row: &&str| row.contains(&peer) && row.split(", ").nth(5) == Some("false");
            rows.lines().find(is_match).filter(|row| row.contains(name)).map(drop)
        });
        (added, joined)
    };
    let (_, mut second) = join("second", &[]);
    let (added, mut witness) = join("w", &["--witness"]);
    assert!(added.contains(" added as witness to cluster "), "{added}");
    assert!(added.contains("LITTLE_RAFT_WITNESS=\"true\""), "{added}");
    second.kill();
    assert_eq!(retry(&first.client_url, &["put", "key", "y"]), "OK\n");
    // The witness keeps its identity after a restart with the same flags.
    witness.kill();
    witness.restart();
    assert_eq!(retry(&first.client_url, &["put", "key", "z"]), "OK\n");
    second.restart();
    let rows = retry(&first.client_url, &["member", "list"]);
    let row = rows.lines().find(|row| row.ends_with(", true"));
    let id =
        row.expect("member should be listed").split(", ").next().expect("row should have an ID");
    retry(&first.client_url, &["member", "remove", id]);
    let exit_status = until_some("the server to exit", || witness.exit_status());
    assert_eq!(exit_status.code(), Some(0), "{}", witness.logged());
}

/// A full replica rejects the data directory of a witness, and a witness rejects the data directory
/// of a full replica.
#[test]
fn data_directory_cannot_switch_between_witness_and_full() {
    let mut servers = Server::cluster(TWO_AND_A_WITNESS);
    leader(&servers);
    let dirs = [0, WITNESS].map(|n| servers[n].flag("--data-dir"));
    servers[0].kill();
    servers[WITNESS].kill();
    let mut recover = Command::new(PROGRAM);
    let logged = output(recover.args(["recover", "--data-dir", &dirs[1]]));
    let logged = text(&logged.stderr);
    assert!(logged.contains("is a witness and has no state"), "{logged}");
    servers[0].set_flag("--data-dir", &dirs[1]);
    servers[WITNESS].set_flag("--data-dir", &dirs[0]);
    for (n, reason) in [
        (0, "belongs to a witness; start it with --witness"),
        (WITNESS, "belongs to a full member; start it without --witness"),
    ] {
        servers[n].restart();
        let exit_status = until_some("the server to exit", || servers[n].exit_status());
        assert_eq!(exit_status.code(), Some(1));
        assert!(servers[n].logged().contains(reason), "{}", servers[n].logged());
    }
}

/// A member that was added as a witness but started as a full replica, or vice versa, exits and
/// reports the mismatch.
#[test]
fn member_started_as_wrong_kind_reports_mismatch() {
    let first = Server::single();
    let members = first.flag("--initial-cluster");
    let peer = free_url();
    let add = ["member", "add", "w", "--witness", "--peer-urls", &peer];
    retry(&first.client_url, &add);
    let mut full = Server::joining("w", &peer, &members, &[]);
    let exit_status = until_some("the server to exit", || full.exit_status());
    assert_eq!(exit_status.code(), Some(1));
    let logged = full.logged();
    assert!(
        logged.contains("is registered in the cluster as a witness")
            && logged.contains("start it with --witness"),
        "{logged}"
    );
}

#[test]
fn wiped_witness_is_ready_only_once_it_votes() {
    let mut servers = Server::cluster_with_elections(TWO_AND_A_WITNESS);
    put_all(&servers[0], ["key1".into()], "x");
    let data_dir = servers[WITNESS].flag("--data-dir").to_owned();
    let member_file = format!("{data_dir}.member");
    until_some("the witness's member file", || std::fs::metadata(&member_file).ok());
    servers[WITNESS].kill();
    std::fs::remove_dir_all(&data_dir).expect("directory should be removable");
    servers[WITNESS].restart();
    until_some("the witness's port", || status(&servers[WITNESS]));
    // Poll without a backoff, because the witness is a learner only briefly.
    poll("the witness to become ready", Duration::from_millis(5), || servers[WITNESS].is_ready());
    servers[1].kill();
    put_all(&servers[0], ["key2".into()], "x");
}
