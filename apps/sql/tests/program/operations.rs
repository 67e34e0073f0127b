//! Tests TLS, shutdown and moved replicas.

use std::io::{Read, Write, read_to_string};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use apps_common::Connector;
use apps_testing::tls::{self, PEER, SERVER, connector, exchange};
use apps_testing::{Cluster, Process, ensure};
use littleraft_test_support::{eventually, free_address};
use serde_json::json;

use crate::SQL;

const BODY: &str =
    r#"{"requests": [{"type": "execute", "stmt": {"sql": "CREATE TABLE IF NOT EXISTS t (x)"}}]}"#;
const OK: &str = r#""type":"ok""#;

fn head(header: &str) -> String {
    let length = BODY.len();
    format!("POST /v2/pipeline HTTP/1.1\r\n{header}\r\nContent-Length: {length}\r\n\r\n")
}

fn write(client: &Connector, sql: &Process) -> Result<(), String> {
    exchange(client, sql.address, &(head("Connection: close") + BODY), OK)
}

#[test]
fn requests_are_forwarded_with_peer_certificates() {
    let cluster = Cluster::new(SQL, 2).with_elections();
    let dir = cluster.path("");
    tls::generate(&dir, &["peer", "server", "client"]);
    let replicas = cluster.serve(&[&PEER[..], &SERVER, &["--trusted-ca-file=client.pem"]].concat());
    for sql in &replicas {
        eventually(|| write(&connector(&dir, "server", Some("client")), sql));
        write(&Connector::default(), sql).unwrap_err();
        for identity in [None, Some("client")] {
            let impostor = connector(&dir, "peer", identity).with_protocol(b"little-raft-peer");
            write(&impostor, sql).unwrap_err();
        }
    }
    drop(replicas);

    for sql in &cluster.serve(&PEER) {
        eventually(|| write(&Connector::default(), sql));
    }
    let error = cluster.run_for(1, &["serve", "--listen=", SERVER[0], SERVER[1]]);
    assert!(error.unwrap_err().contains("--peer-cert-file"));
}

#[test]
fn moved_leader_is_reachable_after_member_update() {
    let cluster = Cluster::new(SQL, 1);
    let first = cluster.serve_one(1, &[]);
    let new = free_address();
    let old = SocketAddr::from(([127, 0, 0, 2], new.port()));
    let second = cluster.join(2, old, &[]);
    eventually(|| cluster.run(&["move-leader", "2"]));
    drop(second);
    let _second = cluster.join(2, new, &[]);
    eventually(|| {
        cluster.run(&["move-leader", "2"])?;
        let (_, health) = first.request("GET /health", "");
        ensure(health.contains("cannot forward to the leader"), health)
    });
    assert!(cluster.run(&["status"]).is_err());

    eventually(|| cluster.run(&["member", "update", &format!("2={new}")]));
    eventually(|| write(&Connector::default(), &first));
    eventually(|| cluster.run(&["status"]));
}

/// Sends a request of the Hrana type `kind`, and returns the response if it is successful.
fn execute(replica: &Process, kind: &str, sql: &str) -> Result<String, String> {
    let request = json!({"type": kind, "sql": sql, "stmt": {"sql": sql}});
    let body = json!({"requests": [request, {"type": "close"}]});
    let (status, response) = replica.request("POST /v2/pipeline", &body.to_string());
    ensure(
        status == 200 && !response.contains("error"),
        response.clone(),
    )
    .map(|()| response)
}

/// Repeats a request until `is_done` is set, and returns the number of requests.
fn repeat(replica: &Process, (kind, sql): (&str, &str), is_done: &AtomicBool) -> usize {
    let mut count = 0;
    while !is_done.load(Ordering::SeqCst) {
        execute(replica, kind, sql).unwrap();
        count += 1;
    }
    count
}

#[test]
fn restart_of_the_leader_fails_no_request_on_other_replicas() {
    eventually(restart_leader_under_load);
}

/// Returns an error if a timeout of the shutdown expires, which a busy host can cause.
fn restart_leader_under_load() -> Result<(), String> {
    const INSERT: &str = "INSERT INTO t VALUES (1)";
    let requests = [
        ("execute", "SELECT 1"),
        ("execute", INSERT),
        ("sequence", INSERT),
    ];
    let cluster = Cluster::new(SQL, 3);
    let mut followers = cluster.serve(&[]);
    let mut leader = followers.pop().unwrap();
    eventually(|| cluster.run(&["move-leader", "3"]));
    for follower in &followers {
        eventually(|| write(&Connector::default(), follower));
    }
    let is_done = &AtomicBool::new(false);
    let counts = thread::scope(|scope| {
        let clients: Vec<_> = (0..12)
            .map(|number| {
                let replica = &followers[number % 2];
                let request = requests[number % 3];
                let is_write = usize::from(request.1 == INSERT);
                scope.spawn(move || is_write * repeat(replica, request, is_done))
            })
            .collect();
        let operator = scope.spawn(|| {
            eventually(|| {
                let found = execute(&leader, "execute", "SELECT 'busy' FROM t LIMIT 1 OFFSET 20")?;
                ensure(found.contains(r#""value":"busy""#), found)
            });
            leader.terminate();
        });
        let terminated = operator.join();
        is_done.store(true, Ordering::SeqCst);
        terminated.unwrap();
        clients
            .into_iter()
            .map(|client| client.join().ok())
            .collect::<Vec<_>>()
    });
    let Some(inserted) = counts.into_iter().sum::<Option<usize>>() else {
        let log = leader.log();
        assert!(log.contains("timed out"), "a request has failed");
        return Err(log);
    };
    let rows = execute(&followers[0], "execute", "SELECT count(*) FROM t").unwrap();
    assert!(
        rows.contains(&format!(r#""value":"{inserted}""#)),
        "{inserted}: {rows}"
    );
    Ok(())
}

#[test]
fn slow_drain_does_not_block_the_cluster_despite_a_priority() {
    eventually(terminate_preferred_leader_during_slow_request);
}

/// Returns an error after an election or the ten-second shutdown timeout, which a busy host can
/// cause.
fn terminate_preferred_leader_during_slow_request() -> Result<(), String> {
    let cluster = Cluster::new(SQL, 3).with_elections();
    let mut replicas = cluster.serve(&[]);
    // A priority takes effect after ten election timeouts.
    eventually(|| cluster.run(&["timing", "set", "--heartbeat=50ms", "--election=250ms"]));
    eventually(|| cluster.run(&["member", "set-priority", "1", "1"]));
    eventually(|| cluster.run(&["move-leader", "1"]));
    let mut leader = replicas.remove(0);
    eventually(|| write(&Connector::default(), &leader));
    let idle = TcpStream::connect(leader.address).unwrap();
    let mut slow = TcpStream::connect(leader.address).unwrap();
    slow.write_all(head("Expect: 100-continue").as_bytes())
        .unwrap();
    slow.read_exact(&mut [0]).unwrap();

    let mut result = Ok(());
    leader.terminate_during(|leader| {
        assert_eq!(read_to_string(idle).unwrap(), "");
        let before = leader.log().len();
        eventually(|| {
            let log = leader.log();
            let has_returned = log[before..].contains("is the leader");
            ensure(has_returned || log.contains("aborting the requests"), log)
        });
        result = write(&Connector::default(), &replicas[0]).and_then(|()| {
            let response = slow.write_all(BODY.as_bytes());
            let response = response.and_then(|()| read_to_string(slow));
            let response = response.map_err(|error| error.to_string())?;
            ensure(response.contains(OK), response)
        });
    });
    result
}

#[test]
fn tokens_rotate_and_a_replica_without_one_serves_nothing() {
    let cluster = Cluster::new(SQL, 1);
    let old = "Authorization: Bearer old";
    let new = "Authorization: Bearer new";
    for (tokens, expected) in [("old", [200, 401]), ("new\nold\n", [200, 200])] {
        fs::write(cluster.path("tokens"), tokens).unwrap();
        let mut sql = cluster.serve_one(1, &["--token-file=tokens"]);
        eventually(|| {
            let request = format!("GET /v1/policy HTTP/1.0\r\n{old}\r\n\r\n");
            let response = sql.exchange(&request);
            ensure(response.contains(r#""require_auth":true"#), response)
        });
        let statuses =
            [old, new].map(|header| sql.status("GET /v1/policy", &["Host: localhost", header]));
        assert_eq!(statuses, expected.map(Some));
        sql.terminate();
    }
    let listen = format!("--listen={}", free_address());
    let error = cluster.run_for(1, &["serve", &listen]).unwrap_err();
    assert!(error.contains("requires authentication"), "{error}");
}

#[test]
fn tokens_are_required_only_once_all_replicas_have_one() {
    let cluster = Cluster::new(SQL, 2).with_elections();
    let mut replicas = cluster.serve(&[]);
    eventually(|| write(&Connector::default(), &replicas[0]));
    fs::write(cluster.path("tokens"), "secret").unwrap();
    let request = "POST /v1/policy HTTP/1.0\r\nAuthorization: Bearer secret\r\n\
                   Content-Length: 21\r\n\r\n{\"require_auth\":true}";
    for (id, expected) in [(1, "replica 2 is unreachable"), (2, " 200 OK")] {
        replicas[id - 1].terminate();
        replicas[id - 1] = cluster.serve_one(id as u64, &["--token-file=tokens"]);
        eventually(|| {
            cluster.run(&["move-leader", "1"])?;
            let response = replicas[0].exchange(request);
            assert!(id == 2 || !response.contains(" 200 OK"), "{response}");
            ensure(response.contains(expected), response)
        });
    }
}
