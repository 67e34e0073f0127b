//! Tests TLS on the client port.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use apps_common::Connector;
use apps_testing::{Cluster, tls};
use littleraft_test_support::eventually;

use crate::LOGS;

#[test]
fn relp_and_tail_use_tls() {
    let cluster = Cluster::new(LOGS, 1);
    let dir = cluster.path("");
    tls::generate(&dir, &["server"]);
    let logs = cluster.serve_one(1, &tls::SERVER);
    drop(logs.connect());
    let send = |client| tls::exchange(&client, logs.address, "1 syslog 5 hello\n", "200 OK");
    eventually(|| send(tls::connector(&dir, "server", None)));
    send(Connector::default()).unwrap_err();

    let mut tail = Command::new(LOGS)
        .args([
            "tail",
            "--cacert=server.pem",
            &format!("--address={}", logs.address),
        ])
        .current_dir(dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let line = BufReader::new(tail.stdout.take().unwrap()).lines().next();
    tail.kill().unwrap();
    tail.wait().unwrap();
    assert!(line.unwrap().unwrap().contains("hello"));
}
