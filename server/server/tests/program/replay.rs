//! The flight recordings of killed servers must explain why the leader changed.

use crate::bound::block_on;
use crate::cluster::leader;
use crate::common::Server;
use crate::common::skipped::skipped;
use crate::ctl::{ctl, soon, text, until};
#[cfg(target_os = "linux")]
use crate::flushed::strace;

/// Returns `true` if `text` contains a hexadecimal word as long as a server ID.
fn has_an_id(text: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_hexdigit());
    words.any(|word| word.len() > 12)
}

#[test]
fn members_are_named_even_without_their_recording() {
    let servers = Server::three();
    let leader = block_on(leader(&servers));
    let follower = (leader + 1) % 3;
    let dir = servers[follower].flag("--data-dir");
    let play = || text(&ctl(&["replay", "--text", &dir]).stdout);
    until("the recording to show a leader", || {
        play().contains(": became a follower of ")
    });
    let scenario = play();
    assert!(
        scenario.contains(&format!(" m{follower}: became a follower of ")),
        "{scenario}"
    );
    assert!(!has_an_id(&scenario), "{scenario}");
}

#[cfg(target_os = "linux")]
#[test]
fn recordings_explain_election_caused_by_slow_sync() {
    let mut servers = Server::three();
    for server in &servers {
        soon(&server.client_url, &["get", "key"]);
    }
    let slow = block_on(leader(&servers));
    let slowly = [
        "-f",
        "-e",
        "trace=fdatasync",
        "-e",
        "inject=fdatasync:delay_enter=1500000",
    ];
    let Some(mut tracer) = strace(&servers[slow], &slowly) else {
        return skipped("strace is not installed, or tracing is not permitted");
    };
    let other = servers[(slow + 1) % 3].client_url.clone();
    until("another leader", || {
        ctl(&["--endpoints", &other, "put", "key", "value"]);
        block_on(leader(&servers)) != slow
    });
    let dirs: Vec<String> = servers
        .iter()
        .map(|server| server.flag("--data-dir"))
        .collect();
    let dirs: Vec<&str> = dirs.iter().map(String::as_str).collect();
    let play = || text(&ctl(&[&["replay", "--text"], &dirs[..]].concat()).stdout);
    // Recordings can also be replayed while the servers are running.
    let sync_seconds = |line: &str| {
        let (_, duration) = line.split_once(": synced the log in ")?;
        duration.split_once('s')?.0.parse::<f64>().ok()
    };
    let has_election = |scenario: &str| {
        let mut lines = scenario.lines();
        let events = [
            ": stepped down: the local disk lags a majority",
            ": started an election: no message from leader ",
            ": became leader in term ",
        ];
        (events.iter()).all(|event| lines.any(|line| line.contains(event)))
    };
    // Each server writes its recording in the background, and a kill loses the unwritten part.
    until("the sync and the election to be recorded", || {
        let scenario = play();
        let mut durations = scenario.lines().filter_map(sync_seconds);
        durations.any(|seconds| seconds >= 1.5) && has_election(&scenario)
    });
    servers.iter_mut().for_each(Server::kill);
    tracer.wait().expect("strace should exit with its target");

    let scenario = play();
    assert!(has_election(&scenario), "{scenario}");
}
