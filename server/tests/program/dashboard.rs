//! The dashboard's HTTP endpoints.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use littleraft_dashboard::frame::{Condition, Frame, State};
use littleraft_test_support::free_address;

use crate::accounts::Accounts;
use crate::common::{Server, http};
use crate::ctl::{ctl, retry};

const TIMEOUT: Duration = Duration::from_secs(20);
/// `root:secret`, encoded for HTTP basic authentication.
const ROOT: &str = "Authorization: Basic cm9vdDpzZWNyZXQ=\r\n";

/// Returns the frames as they arrive, until the stream ends.
fn frames(address: &str, headers: &str) -> impl Iterator<Item = Frame> {
    let mut stream = TcpStream::connect(address).expect("dashboard should accept connections");
    let timeout = stream.set_read_timeout(Some(TIMEOUT));
    timeout.expect("timeout should be set");
    // HTTP/1.0 avoids chunked encoding.
    let request = format!("GET /frames HTTP/1.0\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).expect("request should be sent");
    let lines = BufReader::new(stream).lines().map(|line| line.expect("stream should continue"));
    let data = lines.filter_map(|line| line.strip_prefix("data: ").map(str::to_owned));
    data.map(|json| serde_json::from_str(&json).expect("frame should be valid JSON"))
}

/// Starts three servers. Returns the servers and the address of the first server's dashboard.
fn three_with_dashboard() -> (Vec<Server>, String) {
    let mut servers = Server::three();
    let dashboard = free_address().to_string();
    servers[0].kill();
    servers[0].set_flag("--listen-dashboard-urls", &format!("http://{dashboard}"));
    servers[0].restart();
    (servers, dashboard)
}

fn conditions(frame: &Frame) -> Vec<Condition> {
    frame.replicas.iter().map(|replica| replica.condition).collect()
}

fn all_running(frame: &Frame) -> bool {
    conditions(frame) == [Condition::Runs; 3]
}

#[test]
fn late_subscriber_gets_history_and_does_not_delay_shutdown() {
    let (mut servers, dashboard) = three_with_dashboard();
    retry(&servers[0].client_url, &["put", "key", "value"]);
    // Wait until the recorded events are older than the time tolerance that is checked below.
    std::thread::sleep(Duration::from_secs(2));
    let history = || {
        let stream = frames(&dashboard, "").take_while(|frame| !frame.events.is_empty());
        stream.collect::<Vec<_>>()
    };
    let first = history();
    assert!(first.len() > 2, "{first:?}");
    for frame in &first {
        let delays = frame.events.iter().map(|event| frame.time - event.time);
        assert!(delays.fold(0.0, f64::max) < 1000.0, "{frame:?}");
    }
    let times =
        |history: Vec<Frame>| history.into_iter().map(|frame| frame.time).collect::<Vec<_>>();
    // More events may have occurred since.
    assert!(times(history()).starts_with(&times(first)));

    let mut open = frames(&dashboard, "");
    assert!(open.next().is_some());
    servers[0].stop();
    // Read until the server ends the stream.
    for _frame in open {}
    assert!(!servers[0].logged().contains("some requests were aborted"));
}

#[test]
fn dashboard_is_available_without_quorum() {
    let (mut servers, dashboard) = three_with_dashboard();
    let url = servers[0].client_url.clone();
    Accounts::at(&url).enable_with_root();
    assert!(frames(&dashboard, ROOT).any(|frame| all_running(&frame)));
    servers[1].kill();
    servers[2].kill();
    let one_running = [Condition::Runs, Condition::Silent, Condition::Silent];
    assert!(frames(&dashboard, ROOT).any(|frame| conditions(&frame) == one_running));
}

#[test]
fn dashboard_shows_all_members_and_requires_authentication() {
    let (mut servers, dashboard) = three_with_dashboard();
    let url = servers[0].client_url.clone();
    retry(&url, &["put", "key", "value"]);

    assert!(http(&dashboard, "/").contains("<html"));
    let mut stream = frames(&dashboard, "");
    let healthy = stream.find(|frame| {
        let leaders = frame.replicas.iter().filter(|replica| replica.state == State::Leader);
        all_running(frame) && leaders.count() == 1
    });
    let names = healthy.expect("stream should continue").replicas;
    let names: Vec<&str> = names.iter().map(|replica| &replica.name[..]).collect();
    assert_eq!(names, ["m0", "m1", "m2"]);

    retry(&url, &["put", "key", "value"]);
    let is_replicated = |frame: &Frame| {
        let committed = frame.replicas.iter().map(|replica| replica.log.committed);
        let committed: Vec<u64> = committed.collect();
        committed[0] > 0 && committed.iter().all(|index| *index == committed[0])
    };
    assert!(stream.any(|frame| is_replicated(&frame)));

    servers[2].kill();
    let is_reported = |frame: Frame| conditions(&frame)[2] == Condition::Silent;
    assert!(stream.any(is_reported));
    servers[2].restart();
    assert!(stream.any(|frame| all_running(&frame)));

    Accounts::at(&url).enable_with_root();
    assert!(http(&dashboard, "/frames").starts_with("HTTP/1.1 401 "));
    assert!(http(&dashboard, "/about").contains("www-authenticate: Basic"));
    assert!(frames(&dashboard, ROOT).any(|frame| all_running(&frame)));
    assert!(ctl(&["--endpoints", &url, "get", "key"]).stdout.is_empty());
}
