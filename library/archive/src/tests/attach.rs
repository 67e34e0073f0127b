//! Tests of the check before a bootstrap.

use std::sync::mpsc::{Receiver, channel};

use littleraft::error::JoinError;
use littleraft::status::Event;

use super::store::Fault;
use super::*;

const HINT: &str = "apps/docs/archive.md";

/// A three-member cluster. Each start is with an empty storage and without a member file.
struct Hosts {
    hub: MemoryCluster,
    store: Arc<FaultyStore>,
    archive: Archive,
}

impl Hosts {
    fn new() -> Self {
        let hub = MemoryCluster::new();
        let (store, archive) = new_archive();
        Self {
            hub,
            store,
            archive,
        }
    }

    /// Starts a replica, and returns it with its warnings.
    fn start(&self, id: u64) -> (Replica<List>, Receiver<String>) {
        let (sender, warnings) = channel();
        let builder = Replica::builder(id)
            .members([(1, "a:1"), (2, "b:1"), (3, "c:1")])
            .cluster(self.hub.link(id))
            .disk(MemoryDisk::new())
            .config(config())
            .observer(move |event| {
                if let Event::Warning(text) = event {
                    drop(sender.send(text.to_string()));
                }
            });
        let builder = self.archive.attach(builder);
        (builder.start(List::default).unwrap(), warnings)
    }

    /// Starts all members, each of which refuses to bootstrap a cluster for `reason`.
    fn start_blocked(&self, reason: &str) -> [Replica<List>; 3] {
        let started = [1, 2, 3].map(|id| self.start(id));
        started.map(|(replica, warnings)| {
            until("a warning with the reason", || {
                let mut warnings = warnings.try_iter();
                warnings.any(|text| text.contains(reason) && text.ends_with(HINT))
            });
            assert_eq!(replica.status().cluster_id, 0);
            replica
        })
    }
}

#[test]
fn empty_members_do_not_bootstrap_while_the_archive_has_data() {
    let hosts = Hosts::new();
    Member::alone(&hosts.archive).stop();
    for replica in hosts.start_blocked("use a new archive URL") {
        replica.stop().wait().unwrap();
    }
}

#[test]
fn bootstrap_waits_until_the_archive_is_reachable() {
    for fault in [Fault::Offline, Fault::WrongCredentials, Fault::NoBucket] {
        let hosts = Hosts::new();
        hosts.archive.bucket.put("2024/unrelated", &[]).unwrap();
        hosts.store.fail(fault);
        let replicas = hosts.start_blocked("unreachable");
        hosts.store.clear_fault();
        replicas[0].started().wait().unwrap();
        replicas[0].propose("first".into()).wait().unwrap();
    }
}

#[test]
fn wiped_member_rejoins_peers_that_start_later() {
    for fault in [Fault::None, Fault::Offline] {
        let dir = tempfile::tempdir().unwrap();
        let hub = MemoryCluster::new();
        let (store, archive) = new_archive();
        let start = |id: u64, disk: &str| {
            let builder = Replica::builder(id)
                .members([(1, "a:1"), (2, "b:1"), (3, "c:1")])
                .cluster(hub.link(id))
                .config(config())
                .data_dir(dir.path().join(format!("{id}-{disk}")));
            let builder = archive.attach(builder);
            builder.start(List::default).unwrap()
        };
        let replicas = [1, 2, 3].map(|id| start(id, "old"));
        until("a write", || {
            replicas[0].propose("kept".into()).wait().is_ok()
        });
        Member::alone(&archive).stop();
        for replica in replicas {
            replica.stop().wait().unwrap();
        }

        store.fail(fault);
        let wiped = start(1, "new");
        until("the member to wait", || {
            matches!(wiped.status().joining, Some(JoinError::MissingMembers(_)))
        });
        let _peers = [2, 3].map(|id| start(id, "old"));
        until("the member to heal", || {
            let has_data = wiped.read(|list| !list.0.is_empty()).wait();
            has_data == Ok(true) && wiped.status().is_voter
        });
    }
}

#[test]
fn wiped_sole_initial_member_rejoins_the_members_that_joined_it() {
    let dir = tempfile::tempdir().unwrap();
    let hub = MemoryCluster::new();
    let (_, archive) = new_archive();
    let start = |id: u64, disk: &str| {
        let builder = Replica::builder(id)
            .cluster(hub.link(id))
            .config(config())
            .data_dir(dir.path().join(disk));
        let builder = match id {
            1 => builder.members([(1, "host:1")]),
            _ => builder.join(["host:1"]).address(format!("host:{id}")),
        };
        let replica = archive.attach(builder).start(List::default);
        let replica = replica.unwrap();
        until("a voter", || replica.status().is_voter);
        replica
    };
    let [first, second, _third] = [(1, "a"), (2, "b"), (3, "c")].map(|(id, disk)| start(id, disk));
    second.propose("kept".into()).wait().unwrap();
    Member::alone(&archive).stop();
    first.stop().wait().unwrap();
    let wiped = start(1, "new");
    assert_eq!(wiped.read(|list| list.0.len()).wait(), Ok(1));
}
