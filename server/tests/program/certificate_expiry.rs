//! Certificate expiry in the metrics and the log.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use littleraft_test_support::{Authority, free_address, until};
use time::{Duration, OffsetDateTime};

use crate::common::{Server, temp_dir};
use crate::ctl::after;

const METRIC: &str = "little_raft_certificate_expiry_timestamp_seconds{";

fn name(path: &Path) -> &str {
    path.to_str().expect("value should be UTF-8")
}

fn year(year: i32) -> i64 {
    rcgen::date_time_ymd(year, 1, 1).unix_timestamp()
}

/// Returns the expiry times in the metrics at `address`, grouped by flag and sorted.
fn expiry_times(address: &str) -> BTreeMap<String, Vec<i64>> {
    let mut metrics = String::new();
    until("the metrics", || {
        metrics.clear();
        let result = TcpStream::connect(address).and_then(|mut stream| {
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut metrics)
        });
        result.is_ok() && metrics.contains("etcd_server_id")
    });
    let mut times = BTreeMap::<String, Vec<i64>>::new();
    for series in metrics.lines().filter(|line| line.starts_with(METRIC)) {
        let flag =
            after(series, "flag=\"").split('"').next().expect("series should have a flag label");
        let flag_times = times.entry(flag.into()).or_default();
        flag_times.push(after(series, "} ").parse().expect("value should be a number"));
        flag_times.sort_unstable();
    }
    times
}

#[test]
fn expiry_metric_covers_all_certificates_and_tracks_files() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path());
    let [own, peer, dialer] = [("own", 2081), ("peer", 2082), ("dialer", 2083)]
        .map(|(name, year)| authority.issue_until(name, year));
    let ca = authority.certificate();
    let two = dir.path().join("two.pem");
    let both = [&ca, &authority.issue_until("other", 2084).certificate];
    let both = both.map(|file| fs::read_to_string(file).expect("path should exist"));
    fs::write(&two, both.concat()).expect("path should be writable");
    let address = free_address().to_string();
    let flags = [
        ["--listen-metrics-urls", &format!("http://{address}")],
        ["--cert-file", name(&own.certificate)],
        ["--key-file", name(&own.key)],
        ["--trusted-ca-file", name(&two)],
        ["--peer-cert-file", name(&peer.certificate)],
        ["--peer-key-file", name(&peer.key)],
        ["--peer-client-cert-file", name(&dialer.certificate)],
        ["--peer-client-key-file", name(&dialer.key)],
        ["--peer-trusted-ca-file", name(&ca)],
    ];
    let _server = Server::single_with(flags.as_flattened());
    let expected = [
        ("--cert-file", vec![year(2081)]),
        ("--trusted-ca-file", vec![year(2084), year(4096)]),
        ("--peer-cert-file", vec![year(2082)]),
        ("--peer-client-cert-file", vec![year(2083)]),
        ("--peer-trusted-ca-file", vec![year(4096)]),
    ];
    let expected = expected.map(|(flag, times)| (flag.to_owned(), times));
    assert_eq!(expiry_times(&address), expected.into());
    authority.issue_until("own", 2085);
    assert_eq!(expiry_times(&address)["--cert-file"], [year(2085)]);
    fs::write(&own.certificate, "half a file").expect("path should be writable");
    assert!(!expiry_times(&address).contains_key("--cert-file"));
}

#[test]
fn witness_reports_expiry_of_generated_certificates() {
    let address = free_address().to_string();
    let url = format!("http://{address}");
    let full = ["--initial-witnesses=m1", "--peer-auto-tls"];
    let more = ["--witness", "--auto-tls", "--listen-metrics-urls", &url];
    let _servers = Server::cluster_with_elections(&[&full, &[&full[..], &more].concat()]);
    let generated =
        ["--auto-tls", "--peer-auto-tls"].map(|flag| (flag.to_owned(), vec![year(4096)]));
    assert_eq!(expiry_times(&address), generated.into());
}

#[test]
fn certificate_expiring_within_30_days_is_logged() {
    let dir = temp_dir();
    let end = OffsetDateTime::now_utc() + Duration::days(29);
    let own = Authority::new(dir.path()).issue_with("own", |params| params.not_after = end);
    let file = name(&own.certificate);
    let server = Server::single_with(&["--cert-file", file, "--key-file", name(&own.key)]);
    let warning = format!("\"CN=own\" in {file} expires at {}", end.date());
    until(&warning, || server.logged().contains(&warning));
}
