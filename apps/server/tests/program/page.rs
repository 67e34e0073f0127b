//! The dashboard's HTTP endpoints.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use littleraft_dashboard::frame::{Condition, Frame, State};

use crate::accounts::Accounts;
use crate::common::{Server, free_port, http};
use crate::ctl::{ctl, soon};

const TIMEOUT: Duration = Duration::from_secs(20);
/// `root:secret`, encoded for HTTP basic authentication.
const ROOT: &str = "Authorization: Basic cm9vdDpzZWNyZXQ=\r\n";

/// Returns the frames as they arrive, until the stream ends.
pub fn frames(address: &str, headers: &str) -> impl Iterator<Item = Frame> {
    let mut stream = TcpStream::connect(address).expect("dashboard should accept connections");
    let timeout = stream.set_read_timeout(Some(TIMEOUT));
    timeout.expect("timeout should be set");
    // HTTP/1.0 avoids chunked encoding.
    let request = format!("GET /frames HTTP/1.0\r\n{headers}\r\n");
    stream
        .write_all(request.as_bytes())
        .expect("request should be sent");
    let lines = BufReader::new(stream)
        .lines()
        .map(|line| line.expect("stream should continue"));
    let data = lines.filter_map(|line| line.strip_prefix("data: ").map(str::to_owned));
    data.map(|json| serde_json::from_str(&json).expect("frame should be valid JSON"))
}

/// Starts three servers. Returns the servers and the address of the first server's dashboard.
fn three_with_a_page() -> (Vec<Server>, String) {
    let mut servers = Server::three();
    let page = format!("127.0.0.1:{}", free_port());
    servers[0].kill();
    servers[0].set_flag("--listen-dashboard-urls", &format!("http://{page}"));
    servers[0].restart();
    (servers, page)
}

fn conditions(frame: &Frame) -> Vec<Condition> {
    frame
        .replicas
        .iter()
        .map(|replica| replica.condition)
        .collect()
}

fn all_run(frame: &Frame) -> bool {
    conditions(frame) == [Condition::Runs; 3]
}

#[test]
fn late_subscriber_gets_history_and_does_not_delay_shutdown() {
    let (mut servers, page) = three_with_a_page();
    soon(&servers[0].client_url, &["put", "key", "value"]);
    // Wait until the recorded events are older than the time tolerance that is checked below.
    std::thread::sleep(Duration::from_secs(2));
    let past = || {
        let moments = frames(&page, "").take_while(|frame| !frame.events.is_empty());
        moments.collect::<Vec<_>>()
    };
    let first = past();
    assert!(first.len() > 2, "{first:?}");
    for frame in &first {
        let late = frame.events.iter().map(|event| frame.time - event.time);
        assert!(late.fold(0.0, f64::max) < 1000.0, "{frame:?}");
    }
    let times = |past: Vec<Frame>| past.into_iter().map(|frame| frame.time).collect::<Vec<_>>();
    // More events may have occurred since.
    assert!(times(past()).starts_with(&times(first)));

    let mut open = frames(&page, "");
    assert!(open.next().is_some());
    servers[0].stop();
    open.for_each(drop);
    assert!(!servers[0].logged().contains("some requests were aborted"));
}

#[test]
fn dashboard_is_available_without_quorum() {
    let (mut servers, page) = three_with_a_page();
    let url = servers[0].client_url.clone();
    Accounts::at(&url).enable_with_root();
    assert!(frames(&page, ROOT).any(|frame| all_run(&frame)));
    servers[1].kill();
    servers[2].kill();
    let alone = [Condition::Runs, Condition::Silent, Condition::Silent];
    assert!(frames(&page, ROOT).any(|frame| conditions(&frame) == alone));
}

#[test]
fn dashboard_shows_all_members_and_requires_authentication() {
    let (mut servers, page) = three_with_a_page();
    let url = servers[0].client_url.clone();
    soon(&url, &["put", "key", "value"]);

    assert!(http(&page, "/").contains("<html"));
    let mut moments = frames(&page, "");
    let whole = moments.find(|frame| {
        let leaders = frame
            .replicas
            .iter()
            .filter(|replica| replica.state == State::Leader);
        all_run(frame) && leaders.count() == 1
    });
    let names = whole.expect("stream should continue").replicas;
    let names: Vec<&str> = names.iter().map(|replica| &replica.name[..]).collect();
    assert_eq!(names, ["m0", "m1", "m2"]);

    soon(&url, &["put", "key", "value"]);
    let is_everywhere = |frame: &Frame| {
        let committed = frame.replicas.iter().map(|replica| replica.log.committed);
        let committed: Vec<u64> = committed.collect();
        committed[0] > 0 && committed.iter().all(|index| *index == committed[0])
    };
    assert!(moments.any(|frame| is_everywhere(&frame)));

    servers[2].kill();
    let is_seen = |frame: Frame| conditions(&frame)[2] == Condition::Silent;
    assert!(moments.any(is_seen));
    servers[2].restart();
    assert!(moments.any(|frame| all_run(&frame)));

    Accounts::at(&url).enable_with_root();
    assert!(http(&page, "/frames").starts_with("HTTP/1.1 401 "));
    assert!(http(&page, "/about").contains("www-authenticate: Basic"));
    assert!(frames(&page, ROOT).any(|frame| all_run(&frame)));
    assert!(ctl(&["--endpoints", &url, "get", "key"]).stdout.is_empty());
}
