//! Checks that a replica whose connections are rejected reports which peer rejected them, and why.

use std::fs;
use std::path::Path;
use std::time::Duration;

use littleraft::error::{ProposeError, ReadError};
use littleraft::{Builder, Replica};

use crate::common::{
    Dir, Journal, Watchdog, await_start, members, outcome, stop, test_builder, timing, until,
};

fn builder(id: u64, members: &[(u64, String)], dir: &Path) -> Builder<Journal> {
    let builder = test_builder::<Journal>(id).members(members.to_vec());
    builder.data_dir(dir.join(id.to_string())).timing(timing())
}

fn start(id: u64, members: &[(u64, String)], dir: &Path) -> Replica<Journal> {
    let started = builder(id, members, dir)
        .start(Journal::default)
        .and_then(await_start);
    started.expect("replica should start")
}

/// Starts a replica, and checks that its status and errors report a rejection whose reason contains
/// `text`.
fn start_rejected(id: u64, members: &[(u64, String)], dir: &Path, text: &str) -> Replica<Journal> {
    let builder =
        builder(id, members, dir).options(|options| options.timeout = Duration::from_millis(300));
    let replica = builder
        .repair(|repair| repair.enabled = false)
        .start(Journal::default)
        .and_then(await_start)
        .expect("replica should start");
    let rejected = until("the replica is rejected", || replica.status().rejected);
    assert_ne!(rejected.by, replica.id(), "{rejected}");
    assert!(rejected.reason.contains(text), "{rejected}");
    let proposed =
        outcome(replica.propose("x".into())).expect_err("request should fail without a leader");
    assert!(matches!(proposed, ProposeError::Rejected(_)), "{proposed}");
    assert!(proposed.to_string().contains(text), "{proposed}");
    let read = outcome(replica.read(|_| ())).expect_err("request should fail without a leader");
    assert!(matches!(read, ReadError::Rejected(_)), "{read}");
    replica
}

#[test]
fn rejected_replica_reports_peer_and_reason() {
    let _watchdog = Watchdog::new();
    let dir = Dir::new("refused-replicas");
    let everybody = members(4);
    let three = &everybody[..3];
    let [first, second, third] = [1, 2, 3].map(|id| start(id, three, &dir.0));
    until("the data directories are bound", || {
        let members = first.status().members;
        members
            .iter()
            .all(|member| member.directory_id.is_some())
            .then_some(())
    });
    assert_eq!(third.status().rejected, None);

    // This replica bootstraps a cluster of four instead of joining.
    stop([start_rejected(
        4,
        &everybody,
        &dir.0,
        "it belongs to cluster ",
    )]);

    stop([third]);
    fs::remove_dir_all(dir.0.join("3")).expect("delete should succeed");
    let _third = start_rejected(3, three, &dir.0, "another data directory");
    assert_eq!(outcome(second.propose("after".into())), Ok(1));
}

#[test]
fn equivalent_address_spellings_are_accepted() {
    let _watchdog = Watchdog::new();
    let dir = Dir::new("refused-spelling");
    let members = members(3);
    let otherwise = members.iter().map(|(id, address)| {
        let address = address.replace("127.0.0.1", "LocalHost");
        (*id, address)
    });
    let otherwise: Vec<(u64, String)> = otherwise.collect();
    let first = start(1, &members, &dir.0);
    let second = start(2, &otherwise, &dir.0);
    let _third = start(3, &members, &dir.0);
    assert_eq!(outcome(second.propose("together".into())), Ok(1));
    stop([first]);
    let first = start(1, &otherwise, &dir.0);
    assert_eq!(outcome(first.propose("again".into())), Ok(2));
}
