//! Tests TLS, shutdown and moved replicas.

use std::fs;
use std::io::{Read, Write, read_to_string};
use std::net::{SocketAddr, TcpStream};

use apps_common::Connector;

use crate::common::archived::{Archived, eventually};
use crate::common::data_dir::ensure;
use crate::common::program::{Program, free_address};
use crate::common::tls::{self, PEER, SERVER, connector, exchange};

const SQL: &str = env!("CARGO_BIN_EXE_little-raft-sql");
const BODY: &str =
    r#"{"requests": [{"type": "execute", "stmt": {"sql": "CREATE TABLE IF NOT EXISTS t (x)"}}]}"#;
const OK: &str = r#""type":"ok""#;

fn head(header: &str) -> String {
    let length = BODY.len();
    format!("POST /v2/pipeline HTTP/1.1\r\n{header}\r\nContent-Length: {length}\r\n\r\n")
}

fn write(client: &Connector, sql: &Program) -> Result<(), String> {
    exchange(client, sql.address, &(head("Connection: close") + BODY), OK)
}

#[test]
fn requests_are_forwarded_with_peer_certificates() {
    let cluster = Archived::new(SQL, 2).with_elections();
    let dir = cluster.path("");
    tls::generate(&dir, &["peer", "server", "client"]);
    let replicas = cluster.serve(&[&PEER[..], &SERVER, &["--trusted-ca-file=client.pem"]].concat());
    for sql in &replicas {
        eventually(|| write(&connector(&dir, "server", Some("client")), sql));
        write(&Connector::default(), sql).unwrap_err();
        for own in [None, Some("client")] {
            let impostor = connector(&dir, "peer", own).with_protocol(b"little-raft-peer");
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
    let cluster = Archived::new(SQL, 1);
    let first = cluster.serve_one(1, &[]);
    let new = free_address();
    let old = SocketAddr::from(([127, 0, 0, 2], new.port()));
    let second = cluster.join(2, old, &[]);
    eventually(|| cluster.run(&["move-leader", "2"]));
    drop(second);
    let _second = cluster.join(2, new, &[]);
    eventually(|| {
        cluster.run(&["move-leader", "2"])?;
        let (_, health) = first.call("GET /health", "");
        ensure(health.contains("cannot forward to the leader"), health)
    });
    assert!(cluster.run(&["status"]).is_err());

    eventually(|| cluster.run(&["member", "update", &format!("2={new}")]));
    eventually(|| write(&Connector::default(), &first));
    eventually(|| cluster.run(&["status"]));
}

#[test]
fn sigterm_completes_a_slow_request_without_blocking_the_cluster() {
    eventually(terminate_leader_during_slow_request);
}

/// Returns an error if the ten-second shutdown timeout expires, which a busy host can cause.
fn terminate_leader_during_slow_request() -> Result<(), String> {
    let cluster = Archived::new(SQL, 3);
    let mut replicas = cluster.serve(&[]);
    eventually(|| cluster.run(&["move-leader", "1"]));
    let mut leader = replicas.remove(0);
    eventually(|| write(&Connector::default(), &leader));
    let idle = TcpStream::connect(leader.address).unwrap();
    let mut slow = TcpStream::connect(leader.address).unwrap();
    slow.write_all(head("Expect: 100-continue").as_bytes())
        .unwrap();
    slow.read_exact(&mut [0]).unwrap();

    let mut result = Ok(());
    leader.terminate_during(|| {
        assert_eq!(read_to_string(idle).unwrap(), "");
        result = write(&Connector::default(), &replicas[0]).and_then(|()| {
            let response = slow.write_all(BODY.as_bytes());
            let response = response.and_then(|()| read_to_string(slow));
            let response = response.map_err(|error| error.to_string())?;
            ensure(response.contains(OK), response)
        });
    });
    let has_timed_out = leader.log().contains("aborting the requests");
    assert!(result.is_ok() || has_timed_out, "{result:?}");
    result
}

#[test]
fn tokens_rotate_and_a_replica_without_one_serves_nothing() {
    let cluster = Archived::new(SQL, 1);
    let (old, new) = ("Authorization: Bearer old", "Authorization: Bearer new");
    for (tokens, expected) in [("old", [200, 401]), ("new\nold\n", [200, 200])] {
        fs::write(cluster.path("tokens"), tokens).unwrap();
        let mut sql = cluster.serve_one(1, &["--token-file=tokens"]);
        eventually(|| {
            let request = format!("GET /v1/policy HTTP/1.0\r\n{old}\r\n\r\n");
            let response = sql.exchange(&request);
            ensure(response.contains(r#""require_auth":true"#), response)
        });
        let statuses = [old, new].map(|it| sql.status("GET /v1/policy", &["Host: localhost", it]));
        assert_eq!(statuses, expected.map(Some));
        sql.terminate();
    }
    let listen = format!("--listen={}", free_address());
    let error = cluster.run_for(1, &["serve", &listen]).unwrap_err();
    assert!(error.contains("requires authentication"), "{error}");
}

#[test]
fn tokens_are_required_only_once_all_replicas_have_one() {
    let cluster = Archived::new(SQL, 2).with_elections();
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
