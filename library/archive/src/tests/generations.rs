//! Clusters that are restored automatically from one another, while their predecessors may still be
//! running.

use std::fs;
use std::path::Path;

use little_raft::error::ProposeError;
use little_raft_tools::recover::{Recovery, recover_cluster};
use little_raft_tools::restore::Restoration;
use tempfile::TempDir;

use super::empty_start::restore;
use super::simulated::hash;
use super::store::Fault;
use super::*;

const SHORT: Settings = Settings {
    max_lag: Duration::from_millis(10),
    snapshot_interval: Duration::from_millis(300),
    retention: Duration::from_secs(3),
};

/// A single-member cluster with its own route to the store.
struct Host {
    member: Member,
    store: Arc<FaultyStore>,
    dir: TempDir,
}

impl Host {
    /// Starts with an empty disk, and applies `fault` once the restore is complete.
    fn start(store: &FaultyStore, settings: Settings, fault: Fault) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), store, settings, fault)
    }

    fn start_in(dir: TempDir, store: &FaultyStore, settings: Settings, fault: Fault) -> Self {
        let store = store.route();
        let archive = Archive::in_store(store.clone()).unwrap();
        let builder = restore(&archive, &dir.path().join("data"), || ());
        store.fail(fault);
        let member = Member::start(builder, &archive, settings);
        Self { member, store, dir }
    }

    /// Stops without archiving the remaining writes.
    fn kill(self) -> TempDir {
        drop(self.member.archiver);
        self.member.replica.stop().wait().unwrap();
        self.dir
    }

    fn is_fenced(&self) -> bool {
        match self.member.replica.propose("probe".into()).wait() {
            Err(ProposeError::Fenced) => true,
            proposed => proposed.map(|_| false).unwrap(),
        }
    }
}

/// Returns an initialized archive, and its first cluster.
fn first(settings: Settings) -> (Arc<FaultyStore>, Archive, Host) {
    let (store, archive) = archive();
    archive.initialize("").unwrap();
    let host = Host::start(&store, settings, Fault::None);
    host.member.archive("first");
    (store, archive, host)
}

fn commands(list: List) -> Vec<Bytes> {
    let commands = list.0.into_iter().map(|(_, command)| command);
    commands.filter(|command| command != "probe").collect()
}

#[test]
fn replaced_cluster_stays_fenced_until_it_is_recovered() {
    let (store, archive, old) = first(QUICK);
    old.store.fail(Fault::Offline);
    old.member.write("not archived");
    let new = Host::start(&store, QUICK, Fault::None);
    new.member.archive("second");
    assert!(!old.is_fenced(), "an outage should not block writes");

    old.store.fail(Fault::None);
    until("the fence", || old.is_fenced());
    assert!(old.member.archiver.status().problems()[0].contains("fenced"));
    let old = Host::start_in(old.kill(), &store, QUICK, Fault::Offline);
    assert!(old.is_fenced());
    assert_eq!(commands(old.member.list()), ["first", "not archived"]);
    assert_eq!(commands(new.member.list()), ["first", "second"]);
    assert_eq!(archive.contents().unwrap().0.len(), 2);

    let dir = old.kill();
    recover_cluster(dir.path().join("data"), &Recovery::accept_data_loss()).unwrap();
    let old = Host::start_in(dir, &store, QUICK, Fault::None);
    old.member.archive("recovered");
    assert!(!new.is_fenced());
}

#[test]
fn repeated_restore_fences_the_cluster_that_archives_later() {
    let (store, _, original) = first(QUICK);
    original.kill();
    let slow = Host::start(&store, QUICK, Fault::Offline);
    slow.member.write("slow");
    let fast = Host::start(&store, QUICK, Fault::None);
    fast.member.archive("fast");
    slow.store.fail(Fault::None);
    until("the fence", || slow.is_fenced());
    fast.member.archive("still writable");
}

fn restore_manually(archive: &Archive, dir: &Path) -> Member {
    let past = archive.replay(|| Ok(List::default()), RecoveryTarget::Newest);
    let member = Restoration::new(1, [(1, "")], "");
    past.unwrap()
        .restore(dir, member, &List::default())
        .unwrap();
    Member::start(alone().data_dir(dir), archive, QUICK)
}

#[test]
fn manual_copy_fences_nothing_and_is_reported_as_an_obstacle() {
    let (_, archive, original) = first(QUICK);
    let obstacle = || original.member.archiver.status().restore_obstacle;
    assert_eq!(obstacle(), None);
    let dir = tempfile::tempdir().unwrap();
    let copy = restore_manually(&archive, &dir.path().join("copy"));
    copy.archive("copy");
    original.member.archive("original");
    until("the obstacle", || {
        obstacle().is_some_and(|reason| reason.contains("more than one timeline"))
    });
}

#[test]
fn added_member_is_reported_as_an_obstacle() {
    let (_, _, host) = first(QUICK);
    let change = little_raft::cluster::MemberChange::new().add_learner(2, "other");
    host.member.replica.change_members(change).wait().unwrap();
    until("the obstacle", || {
        let obstacle = host.member.archiver.status().restore_obstacle;
        obstacle.is_some_and(|reason| reason.contains("has 2 members"))
    });
}

#[test]
fn outdated_address_is_reported_as_an_obstacle() {
    let (_, archive) = archive();
    archive.initialize("").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let outdated = alone::<List>().members([(1, "old:1")]).data_dir(dir.path());
    let restored = archive.restore_if_empty(outdated, |_, _, _| panic!("unexpected restore"));
    drop(restored.unwrap());
    let member = Member::alone(&archive);
    let obstacle = member.archiver.status().restore_obstacle;
    assert!(obstacle.is_some_and(|reason| reason.contains("old:1")));
}

#[test]
fn member_that_had_data_does_not_bootstrap_from_an_empty_archive() {
    let dir = first(QUICK).2.kill();
    // Only a member with peers writes the copy outside of its data directory.
    let (inner, outer) = (
        dir.path().join("data/members"),
        dir.path().join("data.member"),
    );
    fs::rename(inner, outer).unwrap();
    fs::remove_dir_all(dir.path().join("data")).unwrap();
    let (store, archive) = archive();
    archive.initialize("").unwrap();
    std::thread::scope(|scope| {
        let start = scope.spawn(|| drop(restore(&archive, &dir.path().join("data"), || ())));
        let before = store.requests();
        until("several polls", || {
            store.requests() > before + 10 || start.is_finished()
        });
        assert!(!start.is_finished());
        // Data ends the wait.
        fs::create_dir_all(dir.path().join("data/state/restored")).unwrap();
    });
}

#[test]
fn writes_before_the_first_snapshot_are_restorable() {
    let (store, archive, mut host) = first(QUICK);
    let mut states = Vec::new();
    for command in ["second", "third"] {
        host.kill();
        host = Host::start(&store, QUICK, Fault::PartsRejected);
        states.push((host.member.archive(command), host.member.list()));
    }
    host.kill();
    archive.verify().unwrap();
    assert_eq!(commands(states[1].1.clone()), ["first", "second", "third"]);
    assert_eq!(
        replay(&archive, RecoveryTarget::Newest).unwrap(),
        states[1].1
    );
    for (time, list) in states {
        assert_eq!(replay(&archive, RecoveryTarget::At(time)).unwrap(), list);
    }
}

#[test]
fn repeated_failures_of_snapshots_and_deletions_are_reported() {
    for fault in [Fault::PartsRejected, Fault::DeletionsRejected] {
        let retention = SHORT.snapshot_interval;
        let (_, _, host) = first(Settings { retention, ..SHORT });
        let is_failing = || {
            host.member.write("more");
            host.member.archiver.status().maintenance_error.is_some()
        };
        host.store.fail(fault);
        until("the report", is_failing);
        host.store.fail(Fault::None);
        until("the recovery", || !is_failing());
    }
}

/// Loses disks, partitions hosts from the store and rejects snapshots, in an order that the seed
/// determines. `ARCHIVE_SEEDS=FIRST..END` selects other seeds.
#[test]
fn random_losses_keep_archived_writes_and_one_writable_cluster() {
    let seeds = std::env::var("ARCHIVE_SEEDS").unwrap_or("0..3".into());
    let (first, end) = seeds.split_once("..").unwrap();
    std::thread::scope(|scope| {
        for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
            let thread = std::thread::Builder::new().name(format!("seed {seed}"));
            thread.spawn_scoped(scope, move || run(seed)).unwrap();
        }
    });
}

fn run(seed: u64) {
    let (store, archive, mut host) = first(SHORT);
    let oldest = host.member.archive("oldest");
    let (mut partitioned, mut archived) = (Vec::new(), Vec::new());
    let mut latest = host.member.list();
    // No timeline lasts for a retention period, and the first one must expire nevertheless.
    let is_expired = || {
        let replayed = replay(&archive, RecoveryTarget::At(oldest));
        matches!(replayed, Err(ArchiveError::TargetNotFound(_)))
    };
    let started_at = Instant::now();
    for step in (0..).take_while(|step| *step < 8 || !is_expired()) {
        assert!(started_at.elapsed() < TIMEOUT, "nothing has expired");
        let choose = |what: &str, count: u64| hash((seed, step, what)) % count;
        host.store.fail(Fault::Offline);
        host.member.write("perhaps lost");
        if choose("loss", 2) == 0 {
            host.kill();
        } else {
            partitioned.push(host);
        }
        let faults = [
            Fault::None,
            Fault::None,
            Fault::PartsRejected,
            Fault::Offline,
        ];
        let fault = faults[choose("fault", 4) as usize];
        host = Host::start(&store, SHORT, fault);
        assert!(host.member.list().0.starts_with(&latest.0));
        for write in 0..=choose("writes", 3) {
            let time = host.member.write(&format!("{step}.{write}"));
            if fault != Fault::Offline {
                host.member.flush();
                latest = host.member.list();
                archived.push((time, latest.clone()));
            }
        }
        if fault == Fault::None {
            let timeline = crate::TimelineId(host.member.replica.status().cluster_id);
            // Pruning starts after the first snapshot.
            until("two snapshots", || {
                host.member.write("filler");
                let snapshots = archive.bucket.snapshots(timeline).unwrap();
                snapshots.iter().filter(|name| !name.is_inherited).count() > 1
            });
        }
    }
    host.store.fail(Fault::None);
    archived.push((host.member.archive("last"), host.member.list()));
    partitioned
        .iter()
        .for_each(|old| old.store.fail(Fault::None));
    until("the old clusters to be fenced", || {
        partitioned.iter().all(Host::is_fenced)
    });
    assert!(!host.is_fenced());
    partitioned
        .into_iter()
        .chain([host])
        .for_each(|host| drop(host.kill()));

    let cutoff = SystemTime::now() - SHORT.retention;
    for (time, list) in archived.into_iter().filter(|(time, _)| *time >= cutoff) {
        assert_eq!(replay(&archive, RecoveryTarget::At(time)).unwrap(), list);
    }
    archive.verify().unwrap();
}

#[test]
fn timeline_of_another_token_is_not_restored() {
    let (_, archive) = archive();
    archive.initialize("staging").unwrap();
    let member = Member::alone(&archive);
    assert!(
        matches!(archive.source("staging"), Err(obstacle) if obstacle.to_string().contains("another token"))
    );
    member.stop();
}
