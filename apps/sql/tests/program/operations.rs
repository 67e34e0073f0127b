//! Tests TLS and shutdown.

use std::io::{Read, Write, read_to_string};
use std::net::TcpStream;

use crate::common::archived::{Archived, eventually};
use crate::common::program::Program;
use crate::common::tls::{self, PEER, SERVER, connector, exchange};
use apps_common::Connector;

const SQL: &str = env!("CARGO_BIN_EXE_sql");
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
    let cluster = Archived::new(SQL, 2);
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
fn sigterm_completes_a_slow_request_without_blocking_the_cluster() {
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

    leader.terminate_during(|| {
        assert_eq!(read_to_string(idle).unwrap(), "");
        write(&Connector::default(), &replicas[0]).unwrap();
        slow.write_all(BODY.as_bytes()).unwrap();
        let response = read_to_string(slow).unwrap();
        assert!(response.contains(OK), "{response}");
    });
}
