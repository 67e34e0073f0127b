//! The Prometheus endpoint. Metric names, types and labels match etcd's, and each series starts at
//! zero.
#![allow(missing_docs)]

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use littleraft_test_support::{eventually, eventually_async, skipped, until};

use crate::common::timeouts;
use crate::common::{Server, TIMEOUT, TWO_AND_A_WITNESS, free_url, http};
use crate::ctl::retry;

/// The metrics used by etcd's dashboard and alerts, limited to those that a single member exports.
const NAMES: &[&str] = &[
    "etcd_debugging_mvcc_keys_total",
    "etcd_disk_backend_commit_duration_seconds",
    "etcd_disk_wal_fsync_duration_seconds",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds",
    "grpc_server_started_total",
    #[cfg(target_os = "linux")]
    "process_resident_memory_bytes",
];

/// Fetches the metrics with HTTP/1.0, which avoids chunked encoding.
fn scrape(server: &Server) -> String {
    let address = server.address();
    let mut stream = TcpStream::connect(address).expect("server should accept connections");
    let timeout = stream.set_read_timeout(Some(TIMEOUT));
    timeout.expect("timeout should be set");
    let request = "GET /metrics HTTP/1.0\r\nHost: test\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("request should be sent");
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).expect("server should respond");
    metrics
}

/// Returns the value of a series.
fn value(metrics: &str, series: &str) -> Option<f64> {
    let mut values = metrics.lines().filter_map(|line| line.strip_prefix(series));
    values.find_map(|value| value.strip_prefix(' ')?.parse().ok())
}

/// Returns a metric's type and the names and labels of its series, excluding the series for Little
/// Raft's own gRPC services.
fn shape(metrics: &str, name: &str) -> (Option<String>, BTreeSet<String>) {
    let kind = format!("# TYPE {name} ");
    let kind = metrics.lines().find_map(|line| line.strip_prefix(&kind[..]));
    let names = ["", "_bucket", "_sum", "_count"].map(|end| format!("{name}{end}"));
    let series = metrics.lines().filter_map(|line| line.rsplit_once(' '));
    let series = series.filter_map(|(series, _)| {
        let (found, labels) = series.split_once('{').unwrap_or((series, "}"));
        let mut labels: Vec<_> = labels.trim_end_matches('}').split(',').collect();
        labels.sort_unstable();
        let is_match = names.iter().any(|name| name == found);
        is_match.then(|| format!("{found} {}", labels.join(",")))
    });
    let is_etcd_series =
        |series: &String| !series.contains("grpc_service=") || series.contains("\"etcdserverpb.");
    (kind.map(Into::into), series.filter(is_etcd_series).collect())
}

/// Waits until the server serves reads.
async fn wait_until_serving(server: &Server) {
    let client = server.client();
    eventually_async(async || client.get("any", TIMEOUT).await).await;
}

#[test]
fn metric_types_and_labels_match_etcd() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let etcd = Server::etcd_with(Path::new(&etcd), &["--metrics=extensive"]);
    let ours = Server::single_with(&["--metrics=extensive"]);
    timeouts::block_on(async {
        for server in [&etcd, &ours] {
            wait_until_serving(server).await;
        }
    });
    let expected = scrape(&etcd);
    let ours = scrape(&ours);
    for name in NAMES {
        let (kind, series) = shape(&expected, name);
        let (our_kind, our_series) = shape(&ours, name);
        assert!(kind.is_some(), "etcd has no {name}");
        assert_eq!(our_kind, kind, "{name}");
        let missing: Vec<_> = series.difference(&our_series).collect();
        assert!(missing.is_empty(), "{name} lacks {missing:#?}");
    }
}

#[test]
fn write_and_its_fsync_are_counted_and_timed() {
    let metrics_url = free_url();
    let server =
        Server::single_with(&["--metrics=extensive", "--listen-metrics-urls", &metrics_url]);
    let calls = |code: &str| {
        format!(
            "grpc_server_handled_total{{grpc_code=\"{code}\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}}"
        )
    };
    timeouts::block_on(wait_until_serving(&server));
    let before = scrape(&server);
    assert_eq!(value(&before, &calls("OK")), Some(0.0));
    timeouts::block_on(async {
        let client = server.client();
        client.put("a", "1", TIMEOUT).await;
        // An empty key is rejected.
        client.put("", "1", TIMEOUT).await;
    });
    let address = metrics_url.trim_start_matches("http://");
    // A request is counted just after its response is sent.
    let after = eventually(|| {
        let metrics = http(address, "/metrics");
        let counts = ["OK", "InvalidArgument"].map(|code| value(&metrics, &calls(code)));
        if counts == [Some(1.0); 2] { Ok(metrics) } else { Err(format!("{counts:?}")) }
    });
    for series in [
        "etcd_disk_wal_fsync_duration_seconds_count",
        r#"grpc_server_handling_seconds_count{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#,
    ] {
        assert!(value(&after, series) > value(&before, series), "{series}");
    }
    for (name, min) in [
        ("etcd_server_has_leader", 1.0),
        ("etcd_server_leader_changes_seen_total", 1.0),
        ("etcd_network_client_grpc_received_bytes_total", 5.0),
        ("etcd_network_client_grpc_sent_bytes_total", 5.0),
        ("etcd_disk_wal_fsync_duration_seconds_count", 1.0),
        #[cfg(target_os = "linux")]
        ("process_resident_memory_bytes", 1e6),
    ] {
        assert!(value(&after, name) >= Some(min), "{name}: {:?}", value(&after, name));
    }
    assert!(http(address, "/health").contains(r#"{"health":"true""#));
    assert!(
        http(address, "/v3/kv/range").starts_with("HTTP/1.1 404"),
        "the metrics port should not serve the API"
    );
}

#[test]
fn leader_times_round_trips() {
    let servers = Server::three();
    timeouts::block_on(async {
        for server in &servers {
            wait_until_serving(server).await;
        }
    });
    let is_counted = |line: &str| {
        line.starts_with("etcd_network_peer_round_trip_time_seconds_count") && !line.ends_with(" 0")
    };
    until("a round trip in the metrics", || {
        servers.iter().any(|server| scrape(server).lines().any(is_counted))
    });
}

/// etcd's standard alert fires when the total size exceeds 95% of the quota.
#[test]
fn total_size_tracks_quota_usage() {
    let server = Server::single_with(&["--quota-backend-bytes=1000000"]);
    for key in ["a", "b", "c", "d", "e"] {
        retry(&server.client_url, &["put", key, &"x".repeat(100_000)]);
    }
    let metrics = scrape(&server);
    let size = value(&metrics, "etcd_mvcc_db_total_size_in_bytes");
    assert!(Some(500_000.0) < size && size < Some(950_000.0), "{size:?}");
    assert!(value(&metrics, "little_raft_store_file_size_bytes") > Some(0.0));
}

#[test]
fn key_count_excludes_old_versions_and_deleted_keys() {
    let mut server = Server::single();
    let count_after = |server: &Server, command: &str| {
        retry(&server.client_url, &command.split(' ').collect::<Vec<_>>());
        value(&scrape(server), "etcd_debugging_mvcc_keys_total")
    };
    for (command, keys) in [
        ("get a", 0.0),
        ("put a 1", 1.0),
        ("put a 2", 1.0),
        ("put b 1", 2.0),
        ("del a", 1.0),
        ("del a z", 0.0),
        ("put a 3", 1.0),
    ] {
        assert_eq!(count_after(&server, command), Some(keys), "{command}");
    }
    server.kill();
    server.restart();
    assert_eq!(count_after(&server, "get a"), Some(1.0));
}

#[test]
fn witness_exports_log_metrics_but_no_store_metrics() {
    let servers = Server::cluster(TWO_AND_A_WITNESS);
    let metrics = timeouts::block_on(async {
        drop(servers[2].channel().await);
        eventually_async(async || {
            let metrics = scrape(&servers[2]);
            let flushes = value(&metrics, "etcd_disk_wal_fsync_duration_seconds_count");
            // The witness may report a leader before it has synced its log for the first time.
            if value(&metrics, "etcd_server_has_leader") == Some(1.0) && flushes >= Some(1.0) {
                Ok(metrics)
            } else {
                Err(metrics)
            }
        })
        .await
    });
    assert!(!metrics.contains("etcd_disk_backend_commit_duration_seconds"));
    assert!(!metrics.contains("etcd_mvcc_db_total_size_in_bytes"));
}
