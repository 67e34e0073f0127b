//! Maintenance operations: health checks, hashes, alarms and compaction.

use std::time::Duration;

use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};
use littleraft_api::health::HealthCheckRequest;
use littleraft_api::health::health_check_response::ServingStatus;
use littleraft_api::health::health_client::HealthClient;
use littleraft_test_support::until;
use tonic::Code;

use crate::common::timeouts::block_on;
use crate::common::{Server, http, temp_dir};
use crate::ctl::{ctl, retry, text};

impl Server {
    fn http_get(&self, path: &str) -> String {
        http(self.address(), path)
    }
}

#[test]
fn server_without_quorum_is_live_but_not_ready() {
    let mut servers = Server::three_with_elections(&[]);
    for server in &servers {
        retry(&server.client_url, &["get", "key"]);
    }
    let checks = [
        "[+]data_corruption ok",
        "[+]serializable_read ok",
        "[+]linearizable_read ok",
        "[+]non_learner ok",
        "ok\n",
    ];
    // A server is not ready during an election.
    for (path, end) in
        [("/readyz?verbose", checks.join("\n")), ("/readyz", "\r\n\r\nok\n".to_owned())]
    {
        until(&end, || servers[0].http_get(path).ends_with(&end));
    }
    for verbose in ["verbose", "verbose=true", "exclude=x&verbose=1"] {
        let livez = servers[0].http_get(&format!("/livez?{verbose}"));
        assert!(livez.contains("[+]serializable_read ok\nok\n"), "{livez}");
    }

    let others = servers.split_off(1);
    let one = &servers[0];
    drop(others);
    until("the loss of the leader", || one.http_get("/health").contains("RAFT NO LEADER"));
    block_on(async {
        let mut health = HealthClient::new(one.channel().await);
        let all = HealthCheckRequest::default();
        let now = health.check(all).await.expect("server should respond").into_inner();
        assert_eq!(
            now.status(),
            ServingStatus::Serving,
            "gRPC health should always report serving"
        );
        let service = "etcdserverpb.Unknown".into();
        let unknown = health.check(HealthCheckRequest { service }).await;
        assert_eq!(unknown.expect_err("unknown service should be rejected").code(), Code::NotFound);
    });
    let ready = one.http_get("/readyz");
    assert!(ready.starts_with("HTTP/1.1 503"), "{ready}");
    assert!(ready.contains("[-]linearizable_read failed: etcdserver: "), "{ready}");
    for path in
        ["/livez", "/readyz/serializable_read", "/readyz?exclude=linearizable_read&exclude=unknown"]
    {
        let response = one.http_get(path);
        assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
    }
}

#[test]
fn health_watch_does_not_delay_shutdown() {
    let server = Server::single();
    retry(&server.client_url, &["get", "key"]);
    block_on(async {
        let mut health = HealthClient::new(server.channel().await);
        let watch = health.watch(HealthCheckRequest::default()).await;
        let mut watch = watch.expect("health watch should start").into_inner();
        watch.message().await.expect("stream should start");
        server.request_stop();
        let rest = watch.message().await.expect("stream should end cleanly");
        assert_eq!(rest, None);
    });
}

#[test]
fn members_have_equal_hashes_at_equal_revisions() {
    let servers = Server::three();
    let endpoints = servers.iter().map(|server| &server.client_url[..]);
    let endpoints = endpoints.collect::<Vec<_>>().join(",");
    for value in ["1", "2"] {
        retry(&endpoints, &["put", "key", value]);
    }
    for server in &servers {
        // The read ensures that this server has applied both writes.
        retry(&server.client_url, &["get", "key"]);
    }
    let hashes = |revision: &str| {
        let output = retry(&endpoints, &["endpoint", "hashkv", "--rev", revision]);
        let hashes = output.lines().filter_map(|line| line.split(", ").nth(1));
        hashes.map(str::to_owned).collect::<Vec<_>>()
    };
    let older = hashes("2");
    let newer = hashes("3");
    assert_eq!(older, vec![older[0].clone(); 3]);
    assert_eq!(newer, vec![newer[0].clone(); 3]);
    assert_ne!(older, newer);
    let future = ctl(&["--endpoints", &endpoints, "endpoint", "hashkv", "--rev", "9"]);
    assert!(text(&future.stderr).contains("future revision"), "{future:?}");
    let healthy = retry(&endpoints, &["endpoint", "health"]);
    assert_eq!(healthy.matches("is healthy").count(), 3, "{healthy}");
}

#[test]
fn auto_compaction_removes_old_revisions() {
    let server = Server::single_with(&["--auto-compaction-retention=500ms"]);
    for value in ["1", "2", "3"] {
        retry(&server.client_url, &["put", "key", value]);
    }
    block_on(async {
        let mut kv = server.kv().await;
        let first = RangeRequest { key: "key".into(), revision: 2, ..RangeRequest::default() };
        while let Ok(response) = kv.range(first.clone()).await {
            assert_eq!(response.into_inner().kvs[0].value, "1");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let newest = RangeRequest { revision: 0, ..first };
        let latest =
            kv.range(newest).await.expect("latest revision should be readable").into_inner();
        assert_eq!(latest.kvs[0].value, "3");
    });
    let done = retry(&server.client_url, &["defrag"]);
    assert!(done.starts_with("Finished defragmenting"), "{done}");
}

#[test]
fn kill_during_defrag_loses_nothing() {
    const KEYS: usize = 20;
    let mut server = Server::single();
    block_on(async {
        let mut kv = server.kv().await;
        for key in 0..KEYS {
            let put = PutRequest {
                key: key.to_string().into(),
                value: vec![b'x'; 500_000].into(),
                ..PutRequest::default()
            };
            kv.put(put).await.expect("put should succeed");
        }
    });
    let url = server.client_url.clone();
    let hash = || retry(&url, &["endpoint", "hashkv"]);
    let before = hash();
    for pause in [1, 5, 20, 40, 80, 160] {
        let pending = std::thread::spawn({
            let url = url.clone();
            move || ctl(&["--endpoints", &url, "defrag"])
        });
        // Kill the server at a different point during defragmentation each time.
        std::thread::sleep(Duration::from_millis(pause));
        server.kill();
        drop(pending.join().expect("task should not panic"));
        server.restart();
        assert_eq!(hash(), before);
    }
    retry(&url, &["defrag"]);
    assert_eq!(hash(), before);
}

#[test]
fn compaction_command_discards_history() {
    let server = Server::single();
    for value in ["1", "2"] {
        retry(&server.client_url, &["put", "key", value]);
    }
    let run = |args: &[&str]| ctl(&[&["--endpoints", &server.client_url], args].concat());
    assert_eq!(text(&run(&["get", "key", "--rev=2"]).stdout), "key\n1\n");
    let done = run(&["compaction", "3", "--physical"]);
    assert_eq!(text(&done.stdout), "compacted revision 3\n");
    for command in [&["get", "key", "--rev=2"][..], &["compact", "3"]] {
        let rejected = run(command);
        assert!(text(&rejected.stderr).contains("has been compacted"), "{rejected:?}");
    }
}

#[test]
fn compaction_does_not_change_revision_hashes() {
    let server = Server::single();
    for value in ["1", "2", "3"] {
        retry(&server.client_url, &["put", "key", value]);
    }
    retry(&server.client_url, &["del", "key"]);
    let hash = |revision: &str| {
        let output = retry(&server.client_url, &["endpoint", "hashkv", "--rev", revision]);
        let hash = output.trim().split(", ").nth(1);
        hash.unwrap_or_else(|| panic!("no hash: {output}")).to_owned()
    };
    let before = ["3", "4", "5"].map(hash);
    retry(&server.client_url, &["compact", "3", "--physical"]);
    assert_eq!(["3", "4", "5"].map(hash), before);
}

#[test]
fn alarm_can_be_disarmed_when_smaller_writes_fit() {
    let server = Server::single_with(&["--quota-backend-bytes=10000"]);
    let run = |args: &[&str]| ctl(&[&["--endpoints", &server.client_url], args].concat());
    retry(&server.client_url, &["put", "key", "small"]);
    let large = run(&["put", "key", &"x".repeat(20_000)]);
    assert!(text(&large.stderr).contains("space exceeded"), "{large:?}");
    for (command, alarms) in [("list", 1), ("disarm", 1), ("list", 0), ("disarm", 0)] {
        let output = text(&run(&["alarm", command]).stdout);
        assert_eq!(output.matches("alarm:NOSPACE").count(), alarms, "{command}: {output}");
    }
}

/// Operators first free up space and then disarm the alarm.
#[test]
fn alarm_can_be_disarmed_after_space_is_freed() {
    let server = Server::single_with(&["--quota-backend-bytes=10000"]);
    let run = |args: &[&str]| ctl(&[&["--endpoints", &server.client_url], args].concat());
    retry(&server.client_url, &["put", "key", &"x".repeat(6000)]);
    let more = run(&["put", "more", &"x".repeat(6000)]);
    assert!(text(&more.stderr).contains("space exceeded"), "{more:?}");
    retry(&server.client_url, &["del", "key"]);
    retry(&server.client_url, &["compact", "3", "--physical"]);
    let disarmed = text(&run(&["alarm", "disarm"]).stdout);
    assert!(disarmed.ends_with(" alarm:NOSPACE\n"), "{disarmed}");
    assert_eq!(text(&run(&["alarm", "list"]).stdout), "");
}

#[test]
fn unix_socket_is_served_after_restart() {
    let dir = temp_dir();
    let url = format!("unix://{}/socket", dir.path().display());
    let mut server = Server::single();
    server.kill();
    server.set_flag("--listen-client-urls", &url);
    server.restart();
    retry(&url, &["put", "key", "x"]);
    server.kill();
    server.restart();
    assert_eq!(retry(&url, &["get", "key"]), "key\nx\n");
}

/// Some tools divide by the size.
#[test]
fn empty_store_has_nonzero_size() {
    let server = Server::single();
    block_on(async {
        let mut maintenance = MaintenanceClient::new(server.channel().await);
        let status = maintenance.status(StatusRequest {}).await;
        let status = status.expect("server should respond").into_inner();
        let in_use = status.db_size_in_use;
        assert!(0 < in_use && in_use <= status.db_size, "{in_use}");
    });
}
