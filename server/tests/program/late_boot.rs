//! After a power failure, a member that needs a repair may boot long before its peers.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_test_support::until;
use tonic::Code;

use crate::common::timeouts::{TEST_TIMEOUT, block_on};
use crate::common::{Server, TWO_AND_A_WITNESS, http, temp_dir};
use crate::ctl::{retry, text};

const ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
const WAITING: &str = "waiting for peers: no member has replied";

fn data(server: &Server) -> PathBuf {
    server.flag("--data-dir").into()
}

fn await_member_files(servers: &[Server]) {
    let has_file = |server: &Server| data(server).with_extension("member").exists();
    until("all member files", || servers.iter().all(has_file));
}

/// Returns three stopped servers whose logs no longer start at the first entry.
fn stopped_with_compacted_logs() -> Vec<Server> {
    let election = format!("--election-timeout={}", ELECTION_TIMEOUT.as_millis());
    let mut servers =
        Server::three_with_elections(&["--snapshot-count=1", "--heartbeat-interval=10", &election]);
    await_member_files(&servers);
    // A server persists its store when it stops, and compacts its log only up to that point.
    for round in 0..3 {
        if round > 0 {
            servers.iter_mut().for_each(Server::restart);
        }
        for _ in 0..5 {
            retry(&servers[0].client_url, &["put", "key", "value"]);
        }
        for server in &servers {
            retry(&server.client_url, &["get", "key"]);
        }
        for server in &mut servers {
            server.stop();
        }
    }
    servers
}

#[test]
fn member_without_a_store_waits_for_its_peers() {
    let mut servers = stopped_with_compacted_logs();
    fs::remove_file(data(&servers[1]).join("state/store.redb")).expect("store should exist");
    let dir = temp_dir();
    let socket = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).expect("socket should be bound");
    systemd.set_read_timeout(Some(TEST_TIMEOUT)).expect("timeout should be set");
    let log = fs::File::create(dir.path().join("log")).expect("log should be created");
    servers[1].start_with(|command| command.env("NOTIFY_SOCKET", socket).stderr(log));
    until("readiness", || {
        let mut message = [0; 100];
        let length = systemd.recv(&mut message).expect("notification should arrive");
        text(&message[..length]).contains("READY=1")
    });
    // A server blocks if its notifications are not read.
    drop(systemd);

    let waiting = &servers[1];
    let put = block_on(async { waiting.kv().await.put(PutRequest::default()).await });
    let status = put.expect_err("request should be rejected");
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().contains(WAITING), "{status}");
    assert!(http(waiting.address(), "/livez").starts_with("HTTP/1.1 200"));
    let started_at = Instant::now();
    until("many election timeouts to pass", || {
        for path in ["/health", "/readyz", "/v3/kv/range"] {
            let response = http(waiting.address(), path);
            assert!(
                response.starts_with("HTTP/1.1 503") && response.contains(WAITING),
                "{response}"
            );
        }
        started_at.elapsed() > 35 * ELECTION_TIMEOUT
    });

    for index in [0, 2] {
        // The repair needs a stable leader, which the short timeout prevents on a busy host.
        servers[index].set_flag("--election-timeout", "400");
        servers[index].restart();
    }
    let url = &servers[1].client_url;
    retry(url, &["put", "it", "serves"]);
    assert_eq!(retry(url, &["get", "key", "--print-value-only"]).trim(), "value");
    let log = fs::read_to_string(dir.path().join("log")).expect("log should be readable");
    assert!(log.contains("no member has replied") && log.contains("attempts a repair"), "{log}");
}

#[test]
fn witness_with_a_corrupt_log_waits_and_stops_on_a_signal() {
    let mut servers = Server::cluster_with_elections(TWO_AND_A_WITNESS);
    await_member_files(&servers);
    until("the witness", || servers[2].is_ready());
    servers.iter_mut().for_each(Server::kill);
    let witness = &mut servers[2];
    fs::remove_file(data(witness).join("manifest")).expect("manifest should exist");
    witness.restart();
    until("the repair to wait", || witness.logged().matches("running as a witness").count() == 2);
    for path in ["/health", "/readyz"] {
        let response = http(witness.address(), path);
        assert!(response.starts_with("HTTP/1.1 503") && response.contains(WAITING), "{response}");
    }
    assert_eq!(witness.stop().code(), Some(3));
}
