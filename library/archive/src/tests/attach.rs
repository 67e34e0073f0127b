//! Tests of the check before a bootstrap.

use std::sync::mpsc::{Receiver, channel};

use littleraft::error::ProposeError;
use littleraft::status::Event;

use super::store::Fault;
use super::*;

const HINT: &str = "run the restore command";

/// A three-member cluster. Each start is with an empty storage and without a member file.
struct Hosts {
    hub: MemoryCluster,
    store: Arc<FaultyStore>,
    archive: Archive,
}

impl Hosts {
    fn new() -> Self {
        let (hub, (store, archive)) = (MemoryCluster::new(), archive());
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
            .storage(MemoryStorage::new())
            .options(|options| options.timeout = TIMEOUT)
            .bootstrap(|bootstrap| bootstrap.wait_for_members = Duration::from_millis(100))
            .observer(move |event| {
                if let Event::Warning(text) = event {
                    drop(sender.send(text.to_string()));
                }
            });
        let builder = self.archive.attach(builder, || HINT.into());
        (builder.start(List::default).unwrap(), warnings)
    }

    /// Starts a replica that refuses to bootstrap a cluster for `reason`.
    fn start_blocked(&self, id: u64, reason: &str) -> Replica<List> {
        let (replica, warnings) = self.start(id);
        let warning = warnings.recv_timeout(TIMEOUT).expect("replica should warn");
        assert!(
            warning.contains(reason) && warning.ends_with(HINT),
            "{warning}"
        );
        let proposed = replica.propose("empty".into()).wait();
        assert_eq!(proposed, Err(ProposeError::NoLeader));
        replica
    }
}

#[test]
fn empty_members_do_not_bootstrap_while_the_archive_has_data() {
    let hosts = Hosts::new();
    Member::alone(&hosts.archive).stop();
    for replica in [1, 2, 3].map(|id| hosts.start_blocked(id, "use a new archive URL")) {
        replica.stop().wait().unwrap();
    }
}

#[test]
fn bootstrap_waits_until_the_archive_is_reachable() {
    for fault in [Fault::Offline, Fault::WrongCredentials, Fault::NoBucket] {
        let hosts = Hosts::new();
        hosts.archive.bucket.put("2024/unrelated", &[]).unwrap();
        hosts.store.fail(fault);
        let replicas = [1, 2].map(|id| hosts.start_blocked(id, "unreachable"));
        hosts.store.fail(Fault::None);
        replicas[0].started().wait().unwrap();
        replicas[0].propose("first".into()).wait().unwrap();
    }
}

#[test]
fn late_member_starts_after_the_others_have_archived() {
    let hosts = Hosts::new();
    let [first, second] = [1, 2].map(|id| hosts.start(id).0).map(|replica| {
        replica.started().wait().unwrap();
        Member::of(replica, &hosts.archive, QUICK)
    });
    first.write("early");
    until("a segment", || !segments(&hosts.archive).is_empty());
    let list = second.list();
    // The remaining member needs the vote of the late one.
    first.stop();
    until("the loss of the leader", || {
        second.replica.status().leader.is_none()
    });
    let (late, _) = hosts.start(3);
    until("the late member to catch up", || {
        late.read(List::clone).wait().as_ref() == Ok(&list)
    });
}

#[test]
fn wiped_member_rejoins_peers_that_start_later() {
    for fault in [Fault::None, Fault::Offline] {
        let (dir, hub) = (tempfile::tempdir().unwrap(), MemoryCluster::new());
        let (store, archive) = archive();
        let start = |id: u64, disk: &str| {
            let builder = Replica::builder(id)
                .members([(1, "a:1"), (2, "b:1"), (3, "c:1")])
                .cluster(hub.link(id))
                .data_dir(dir.path().join(format!("{id}-{disk}")));
            let builder = archive.attach(builder, String::new);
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
        let requests = store.requests();
        let wiped = start(1, "new");
        until("a check", || store.requests() > requests);
        let _peers = [2, 3].map(|id| start(id, "old"));
        until("the member to heal", || {
            let is_kept = wiped.read(|list| !list.0.is_empty()).wait();
            is_kept == Ok(true) && wiped.status().is_voter
        });
    }
}

#[test]
fn wiped_sole_initial_member_rejoins_the_members_that_joined_it() {
    let (dir, hub) = (tempfile::tempdir().unwrap(), MemoryCluster::new());
    let (_, archive) = archive();
    let start = |id: u64, disk: &str| {
        let builder = Replica::builder(id)
            .cluster(hub.link(id))
            .options(|options| options.timeout = TIMEOUT)
            .data_dir(dir.path().join(disk));
        let builder = match id {
            1 => builder.members([(1, "host:1")]),
            _ => builder.join(["host:1"]).address(format!("host:{id}")),
        };
        let replica = archive.attach(builder, String::new).start(List::default);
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
