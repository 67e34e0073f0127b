//! Self-healing of members that lose some or all of their data, with real files and connections.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use littleraft::cluster::{MemberChange, ReplicaId, Role};
use littleraft::config::RepairOptions;
use littleraft::error::{ProposeError, ReadError, StartError, StopReason, StorageError};
use littleraft::status::Event;
use littleraft::testing::remote_peers;
use littleraft::{Builder, Replica};
use littleraft_node::{Corruption, RepairError, Repairer};
use littleraft_tools::recover::inspect_cluster;

use crate::common::{
    Dir, Journal, Watchdog, await_start, members, outcome, stop, test_builder, timing, until,
};

/// The first command, whose text is used to locate it in the log.
const FIRST: &str = "the first command";
const FIRST_SEGMENT: &str = "0000000000000001.log";

struct TestCluster {
    replicas: Vec<Option<Replica<Journal>>>,
    members: Vec<(u64, String)>,
    /// The warnings and repair events of all replicas, as text.
    told: Arc<Mutex<Vec<String>>>,
    adjust: fn(&mut RepairOptions),
    dir: Dir,
    _watchdog: Watchdog,
}

impl TestCluster {
    fn new(name: &str) -> Self {
        Self::with(name, 3, |_| {})
    }

    /// Starts a cluster with two commands, and waits until all member files exist.
    fn with(name: &str, count: u64, adjust: fn(&mut RepairOptions)) -> Self {
        let mut cluster = Self {
            replicas: (0..count).map(|_| None).collect(),
            members: members(count),
            told: Arc::default(),
            adjust,
            dir: Dir::new(name),
            _watchdog: Watchdog::new(),
        };
        (1..=count).for_each(|id| cluster.start(id));
        cluster.propose(1, FIRST);
        cluster.propose(1, "the second");
        (1..=count).for_each(|id| cluster.await_healthy(id));
        cluster
    }

    fn data(&self, id: u64) -> PathBuf {
        self.dir.0.join(id.to_string())
    }

    fn repairer(&self, id: u64) -> Repairer {
        let mut options = RepairOptions::default();
        (self.adjust)(&mut options);
        Repairer {
            options,
            ..Repairer::new(self.data(id))
        }
    }

    fn builder(&self, id: u64) -> Builder<Journal> {
        let told = self.told.clone();
        let hear = move |event: &Event| {
            if matches!(event, Event::Repair(_) | Event::Warning(_)) {
                told.lock()
                    .expect("lock should not be poisoned")
                    .push(event.to_string());
            }
        };
        let builder = test_builder(id).data_dir(self.data(id)).repair(self.adjust);
        builder.timing(timing()).observer(hear)
    }

    fn try_to_start(&self, id: u64) -> Result<Replica<Journal>, StartError> {
        let builder = self.builder(id).members(self.members.clone());
        builder.start(Journal::default).and_then(await_start)
    }

    fn start(&mut self, id: u64) {
        self.replicas[id as usize - 1] = Some(self.try_to_start(id).expect("replica should start"));
    }

    fn stop(&mut self, id: u64) {
        stop(self.replicas[id as usize - 1].take());
    }

    fn at(&self, id: u64) -> &Replica<Journal> {
        self.replicas[id as usize - 1]
            .as_ref()
            .expect("replica should be running")
    }

    fn propose(&self, id: u64, command: &'static str) {
        until("a command", || {
            outcome(self.at(id).propose(command.into())).ok()
        });
    }

    /// Flips a bit in the first command of a replica's log.
    fn damage(&self, id: u64) {
        let files = fs::read_dir(self.data(id))
            .expect("directory should be readable")
            .flatten();
        let is_segment =
            |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
        let first = files.map(|file| file.path()).filter(is_segment).min();
        flip_a_bit(&first.expect("a log segment should exist"));
    }

    fn snapshots(&self, id: u64) -> Vec<PathBuf> {
        let files =
            fs::read_dir(self.data(id).join("snapshots")).expect("directory should be readable");
        let mut files: Vec<_> = files.flatten().map(|file| file.path()).collect();
        files.sort();
        files
    }

    /// Takes snapshots until the first commands are compacted out of the replica's log.
    fn compact(&self, id: u64) {
        for _ in 0..3 {
            self.propose(id, "one more");
            outcome(self.at(id).take_snapshot()).expect("snapshot should succeed");
        }
        self.propose(id, "after the snapshots");
    }

    fn commands(&self, id: u64) -> Vec<String> {
        let read = || outcome(self.at(id).read(|journal| journal.commands.clone()));
        until("a read", || read().ok())
    }

    /// Waits until the replica has all commands and a member file, and all members are voters with
    /// bound directories.
    fn await_healthy(&self, id: u64) {
        let replica = self.at(id);
        until("the replica is healthy", || {
            let first = outcome(replica.read(|journal| journal.commands.first().cloned())).ok()?;
            assert_eq!(first.as_deref(), Some(FIRST));
            let status = replica.status();
            let mut members = status.members.iter();
            let all_vote = members
                .all(|member| member.role == Some(Role::Voter) && member.directory_id.is_some());
            let is_alone = status.members.len() == 1;
            let has_mark = is_alone || self.dir.0.join(format!("{id}.member")).exists();
            (all_vote
                && has_mark
                && status
                    .repair
                    .is_none_or(|repair| repair.finished_at.is_some()))
            .then_some(())
        });
    }

    /// Waits until the replica's repair is waiting for a reason that contains `text`.
    fn await_waiting(&self, id: u64, text: &str) {
        until(text, || {
            let reason = self.at(id).status().repair?.waiting?;
            reason.contains(text).then_some(())
        });
    }

    fn has_reported(&self, text: &str) -> bool {
        let told = self.told.lock().expect("lock should not be poisoned");
        told.iter().any(|message| message.contains(text))
    }
}

/// Corrupts the first command in this file.
fn flip_a_bit(path: &Path) {
    let mut bytes = fs::read(path).expect("file should be readable");
    let at = bytes
        .windows(FIRST.len())
        .position(|window| window == FIRST.as_bytes());
    let at = at.expect("file should contain the command");
    bytes[at] ^= 1;
    crate::common::overwrite(path, at as u64, &bytes[at..=at]);
}

fn attempt_repair(repairer: &Repairer, corruption: &Corruption) -> Result<(), RepairError> {
    let now = UNIX_EPOCH.elapsed().expect("clock should be set");
    repairer.repair(&repairer.inspect()?, corruption, &remote_peers(), now)
}

/// Retries a repair until it succeeds or fails permanently.
fn repair(repairer: &Repairer, corruption: &Corruption) -> Result<(), RepairError> {
    until("the end of the repair", || {
        Some(attempt_repair(repairer, corruption))
            .filter(|outcome| !matches!(outcome, Err(RepairError::Waiting(_))))
    })
}

fn is_damage(started: Result<Replica<Journal>, StartError>) -> bool {
    matches!(started, Err(StartError::Storage(StorageError::Corrupt(_))))
}

#[test]
fn corrupt_log_is_repaired_at_startup() {
    let mut cluster = TestCluster::new("heal-log");
    cluster.stop(3);
    cluster.damage(3);
    cluster.start(3);
    cluster.await_healthy(3);
    let repair = cluster
        .at(3)
        .status()
        .repair
        .expect("status should show the repair");
    assert!(repair.cause.contains("is corrupt at byte"), "{repair:?}");
    assert!(
        !repair
            .old_data
            .expect("old data should have been moved aside")
            .exists()
    );
    assert!(
        cluster.has_reported("repair started") && cluster.has_reported("repair finished after")
    );
    // The repaired member's vote counts again.
    cluster.stop(1);
    cluster.propose(3, "without the first member");
}

#[test]
fn corrupt_data_is_kept_while_cluster_needs_it() {
    let mut cluster = TestCluster::new("heal-needed");
    cluster.propose(3, "the third");
    cluster.stop(2);
    cluster.stop(3);
    cluster.damage(3);
    cluster.start(3);
    cluster.await_waiting(3, "member 1: it has no leader");
    assert!(!cluster.data(3).join("corrupt").exists());
    assert!(cluster.data(3).join("manifest").exists());
    cluster.start(2);
    cluster.await_healthy(3);
}

#[test]
fn repairs_have_a_daily_limit() {
    let mut cluster = TestCluster::with("heal-limit", 3, |options| options.repairs_per_day = 1);
    for is_repaired in [true, false] {
        cluster.propose(3, "one more");
        cluster.stop(3);
        cluster.damage(3);
        if is_repaired {
            cluster.start(3);
            cluster.await_healthy(3);
        }
    }
    assert!(is_damage(cluster.try_to_start(3)));
    let rejected = repair(&cluster.repairer(3), &Corruption::Log("a test".into()));
    assert!(
        matches!(rejected, Err(RepairError::TooOften(1))),
        "{rejected:?}"
    );
}

#[test]
fn copy_of_running_member_is_not_readmitted() {
    let cluster = TestCluster::new("heal-copy");
    let copy = cluster.dir.0.join("copy");
    fs::copy(
        cluster.dir.0.join("3.member"),
        cluster.dir.0.join("copy.member"),
    )
    .expect("copy should succeed");
    let active = "another process may be running with the same id";
    until("the leader rejects the demotion", || {
        match attempt_repair(&Repairer::new(&copy), &Corruption::Log("a test".into())) {
            Err(RepairError::Waiting(reason)) => reason.contains(active).then_some(()),
            other => panic!("{other:?}"),
        }
    });
    assert!(
        !copy.exists(),
        "a rejected repair should not create a directory"
    );
    assert!(
        cluster
            .at(1)
            .status()
            .members
            .iter()
            .all(|member| member.role == Some(Role::Voter))
    );
}

#[test]
fn replica_with_an_unreadable_log_serves_until_the_others_form_a_majority() {
    let mut cluster = TestCluster::new("heal-rot");
    cluster.stop(3);
    cluster.propose(1, "the third");
    cluster.damage(1);
    let exported = outcome(cluster.at(1).export_entries(1, usize::MAX));
    assert!(
        matches!(exported, Err(ReadError::Storage(_))),
        "{exported:?}"
    );
    until("a warning", || {
        cluster
            .has_reported("found corruption in old data")
            .then_some(())
    });
    // Every write needs the corrupt replica, which checks its peers at least once per second.
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(2) {
        cluster.propose(1, "while a member is down");
        assert_eq!(cluster.at(1).status().repair, None);
    }

    cluster.start(3);
    let repair = until("the repair", || cluster.at(1).status().repair);
    assert!(repair.cause.contains("is corrupt at byte"), "{repair:?}");
    cluster.await_healthy(1);
    assert_eq!(cluster.commands(1), cluster.commands(2));
}

#[test]
fn leader_with_an_unreadable_snapshot_is_repaired_after_its_follower() {
    let mut cluster = TestCluster::new("heal-rotten-snapshot");
    until("the log is compacted", || {
        cluster.compact(1);
        let first = outcome(cluster.at(1).export_entries(1, 1));
        matches!(first, Err(ReadError::Compacted { .. })).then_some(())
    });
    cluster
        .snapshots(1)
        .iter()
        .for_each(|path| flip_a_bit(path));
    // After an election, another replica sends the snapshot, and the attempt is repeated.
    while !cluster.has_reported("found corruption in old data") {
        until("replica 1 leads", || {
            let leader = Some(ReplicaId(1));
            let _may_fail_during_an_election = outcome(cluster.at(1).transfer_leadership(leader));
            (cluster.at(1).status().leader == leader).then_some(())
        });
        cluster.stop(3);
        fs::remove_dir_all(cluster.data(3)).expect("delete should succeed");
        cluster.start(3);
        cluster.await_healthy(3);
    }
    let repair = until("the repair", || cluster.at(1).status().repair);
    assert!(repair.cause.contains("snapshot"), "{repair:?}");
    (1..=3).for_each(|id| cluster.await_healthy(id));
    assert_eq!(cluster.commands(1), cluster.commands(2));
}

/// The only initial member must rejoin the existing cluster after its data is wiped, even though a
/// new replica with the same settings would immediately bootstrap a new cluster.
#[test]
fn wiped_sole_initial_member_does_not_bootstrap_again() {
    let mut cluster = TestCluster::new("heal-founder");
    let all = cluster.members.clone();
    (1..=3).for_each(|id| cluster.stop(id));
    fs::remove_dir_all(&cluster.dir.0).expect("delete should succeed");
    cluster.members.truncate(1);
    cluster.start(1);
    cluster.propose(1, FIRST);
    let join = |cluster: &TestCluster, id: u64| {
        let builder = cluster
            .builder(id)
            .join([&all[0].1])
            .address(&all[id as usize - 1].1);
        Some(
            builder
                .start(Journal::default)
                .and_then(await_start)
                .expect("replica should join"),
        )
    };
    cluster.replicas[1] = join(&cluster, 2);
    cluster.replicas[2] = join(&cluster, 3);
    (1..=3).for_each(|id| cluster.await_healthy(id));
    (1..=3).for_each(|id| cluster.stop(id));

    fs::remove_dir_all(cluster.data(1)).expect("delete should succeed");
    // The member starts before its peers, and waits for them instead of bootstrapping.
    cluster.start(1);
    assert_eq!(cluster.at(1).status().members.len(), 0);
    cluster.replicas[1] = join(&cluster, 2);
    cluster.replicas[2] = join(&cluster, 3);
    cluster.await_healthy(1);
    cluster.stop(1);
    cluster.start(1);

    // A member that joined the cluster later is also repaired when it restarts with its original
    // settings.
    cluster.stop(3);
    fs::remove_dir_all(cluster.data(3)).expect("delete should succeed");
    cluster.replicas[2] = join(&cluster, 3);
    cluster.await_healthy(3);
}

#[test]
fn removed_member_deletes_its_member_file() {
    let cluster = TestCluster::new("heal-removed");
    outcome(cluster.at(1).change_members(MemberChange::new().remove(3)))
        .expect("removal should succeed");
    let mark = cluster.dir.0.join("3.member");
    until("the member file is deleted", || {
        (!mark.exists()).then_some(())
    });
}

/// A member must not discard the last copy of a cluster's data. In this test, the other members
/// have lost their disks and member files, and have bootstrapped a second cluster at the same
/// addresses.
#[test]
fn last_copy_is_not_discarded_for_second_cluster() {
    let mut cluster = TestCluster::new("heal-second");
    (1..=3).for_each(|id| cluster.stop(id));
    for id in [1, 2] {
        fs::remove_dir_all(cluster.data(id)).expect("delete should succeed");
        fs::remove_file(cluster.dir.0.join(format!("{id}.member"))).expect("delete should succeed");
        let impatient = cluster
            .builder(id)
            .bootstrap(|bootstrap| bootstrap.wait_for_members = Duration::ZERO);
        let started = impatient
            .members(cluster.members.clone())
            .start(Journal::default)
            .and_then(await_start);
        cluster.replicas[id as usize - 1] = Some(started.expect("replica should start"));
    }
    for _ in 0..10 {
        cluster.propose(1, "of the second group");
    }
    until(
        "the second cluster to be recognized",
        || match attempt_repair(&cluster.repairer(3), &Corruption::Log("a test".into())) {
            Err(RepairError::Waiting(reason)) => reason.contains("another cluster").then_some(()),
            Err(RepairError::Rejected(_)) => Some(()),
            other => panic!("{other:?}"),
        },
    );
    assert!(cluster.data(3).join("manifest").exists());
}

/// A repair must remove all of the old state. In this test, the other members' logs still start at
/// index 1, so the repaired member does not receive a snapshot, which would hide leftover state by
/// overwriting it.
#[test]
fn repair_leaves_no_state_from_older_snapshot() {
    let mut cluster = TestCluster::new("heal-snapshot");
    cluster.propose(3, "one more");
    outcome(cluster.at(3).take_snapshot()).expect("snapshot should succeed");
    let oldest = cluster.snapshots(3).remove(0);
    let bytes = fs::read(&oldest).expect("file should be readable");
    cluster.compact(3);
    cluster.stop(3);
    fs::remove_dir_all(cluster.data(3).join("snapshots")).expect("delete should succeed");
    fs::create_dir(cluster.data(3).join("snapshots")).expect("temp dir should be writable");
    fs::write(oldest, bytes).expect("write should succeed");
    cluster.start(3);
    cluster.await_healthy(3);
    assert!(cluster.at(3).status().repair.is_some());
    assert_eq!(cluster.commands(3), cluster.commands(1));
}

#[test]
fn member_with_corrupt_snapshots_keeps_its_data_until_a_majority_returns() {
    let mut cluster = TestCluster::new("heal-state");
    cluster.compact(3);
    cluster.commands(1);
    cluster.stop(1);
    cluster.propose(3, "only 2 and 3 have this");
    let commands = cluster.commands(3);
    cluster.stop(2);
    cluster.stop(3);
    let snapshots = cluster.snapshots(3);
    snapshots.iter().for_each(|path| flip_a_bit(path));
    cluster.start(1);
    cluster.start(3);
    cluster.await_waiting(3, "member 1: it has no leader");
    cluster.await_waiting(3, "run `recover` on a healthy member, or restore a backup");
    assert_eq!(cluster.snapshots(3), snapshots);
    assert!(cluster.data(3).join("manifest").exists());

    cluster.start(2);
    cluster.await_healthy(3);
    assert!(cluster.at(3).status().repair.is_some());
    assert_eq!(cluster.commands(3), commands);
}

/// A member must keep its log if the log has entries that the rest of the cluster has lost. In this
/// test, the other members were restored from old copies, and have since committed different
/// entries.
#[test]
fn log_with_entries_lost_by_cluster_is_kept_without_state() {
    let mut cluster = TestCluster::new("heal-other-history");
    let copy = |from: PathBuf, to: PathBuf| crate::common::copy_dir(&from, &to);
    (1..=3).for_each(|id| cluster.stop(id));
    for id in [1, 2] {
        copy(cluster.data(id), cluster.data(id).with_extension("copy"));
    }
    // Give the lost history a much higher term. If the two histories had entries with the same
    // index and term, the replicas could not detect that the histories differ.
    for _ in 0..5 {
        (1..=3).for_each(|id| cluster.start(id));
        cluster.propose(3, "of the lost history");
        (1..=3).for_each(|id| cluster.stop(id));
    }
    (1..=3).for_each(|id| cluster.start(id));
    cluster.compact(3);
    (1..=3).for_each(|id| cluster.stop(id));
    for id in [1, 2] {
        fs::remove_dir_all(cluster.data(id)).expect("delete should succeed");
        copy(cluster.data(id).with_extension("copy"), cluster.data(id));
        cluster.start(id);
    }
    (0..60).for_each(|_| cluster.propose(1, "of the other history"));
    cluster.commands(2);

    cluster
        .snapshots(3)
        .iter()
        .for_each(|path| flip_a_bit(path));
    cluster.start(3);
    cluster.await_waiting(3, "has newer entries than the leader");
    assert!(cluster.data(3).join("manifest").exists());
}

#[test]
fn zeroed_log_tail_is_detected_after_a_clean_stop() {
    let mut cluster = TestCluster::with("heal-zeroed", 1, |_| {});
    cluster.stop(1);
    zero_from_first_command(&cluster.data(1).join(FIRST_SEGMENT));
    assert!(is_damage(cluster.try_to_start(1)));
}

/// Copying the data directory of a running replica simulates a crash under write load.
#[test]
fn zeroed_log_tail_is_detected_after_a_crash_under_load() {
    let cluster = TestCluster::with("heal-zeroed-busy", 1, |_| {});
    until("a checkpoint covers the first command", || {
        cluster.propose(1, "one more");
        let copy = Dir::new("heal-zeroed-copy");
        fs::create_dir(&copy.0).expect("creates");
        let copy_file = |name: &str| fs::copy(cluster.data(1).join(name), copy.0.join(name));
        // Copy the manifest first, so that the copied segments are at least as recent as the copied
        // manifest.
        for name in ["manifest", "identity", FIRST_SEGMENT] {
            copy_file(name).expect("copies");
        }
        let _may_not_exist_yet = copy_file("0000000000000002.log");
        zero_from_first_command(&copy.0.join(FIRST_SEGMENT));
        let error = inspect_cluster(&copy.0).err()?;
        error.to_string().contains("synced up to").then_some(())
    });
}

fn zero_from_first_command(path: &Path) {
    let mut bytes = fs::read(path).expect("reads");
    let mut windows = bytes.windows(FIRST.len());
    let at = windows.position(|window| window == FIRST.as_bytes());
    bytes[at.expect("file should contain the command")..].fill(0);
    fs::write(path, bytes).expect("writes");
}

/// Windows does not allow renaming a directory that has open files.
#[cfg(unix)]
#[test]
fn idle_replica_stops_when_its_directory_is_deleted_renamed_or_replaced() {
    use std::{io, os::unix::fs::symlink, process::Command};

    let faults: [fn(&Path, &Path) -> io::Result<()>; 3] = [
        |data, away| fs::rename(data, away).and_then(|()| fs::remove_dir_all(away)),
        |data, away| fs::rename(data, away),
        |link, copy| {
            Command::new("cp").arg("-aL").args([link, copy]).status()?;
            // Renaming a symbolic link replaces the directory atomically.
            symlink(copy, link.with_extension("new"))?;
            fs::rename(link.with_extension("new"), link)
        },
    ];
    let (_watchdog, dir) = (Watchdog::new(), Dir::new("heal-lost-directory"));
    fs::create_dir(&dir.0).expect("creates");
    fs::create_dir(dir.0.join("target")).expect("creates");
    symlink("target", dir.0.join("2")).expect("links");
    for (number, fault) in faults.into_iter().enumerate() {
        let data = dir.0.join(number.to_string());
        let builder = test_builder(1).members(members(1)).timing(timing());
        let replica = builder
            .data_dir(&data)
            .start(Journal::default)
            .and_then(await_start);
        let replica = replica.expect("starts");
        assert_eq!(outcome(replica.propose(FIRST.into())), Ok(1));
        fault(&data, &data.with_extension("other")).expect("fault injection should succeed");
        let reason = until("the replica stops", || replica.status().stopped);
        assert!(matches!(reason, StopReason::Corrupt(_)), "{reason}");
        stop([replica]);
    }
}

/// Wine cannot delete a directory that has open files.
#[cfg(unix)]
#[test]
fn write_that_fails_in_a_missing_directory_counts_as_a_lost_disk() {
    use littleraft::storage::{Identity, Storage, Write};
    use littleraft_node::WalStorage;

    let dir = Dir::new("heal-failed-write");
    let mut storage = WalStorage::new(dir.0.join("log")).without_threads();
    let bootstrap = Identity {
        cluster: 1,
        replica: ReplicaId(1),
        directory_id: 1,
        initial_members: Vec::new(),
        incarnation: 0,
    };
    storage.open(&bootstrap).expect("opens");
    fs::remove_dir_all(&dir.0).expect("deletes");
    // A write that compacts the log triggers maintenance, which fails to create the next segment.
    let writes = [Write {
        number: 1,
        hard_state: Default::default(),
        base: Some(Box::default()),
        entries: [].into(),
    }];
    storage
        .append(&writes)
        .expect("the segment should still be open");
    let error = storage
        .append(&writes)
        .expect_err("the log should be closed");
    assert!(matches!(error, StorageError::Corrupt(_)), "{error}");
}

#[test]
fn unreadable_member_file_is_not_treated_as_missing() {
    let dir = Dir::new("heal-unreadable");
    // Replace the member file with a directory, because reading a directory as a file fails for
    // every user, including root.
    fs::create_dir_all(dir.0.join("data.member")).expect("creates");
    let found = Repairer::new(dir.0.join("data")).member_file();
    assert!(
        matches!(found, Err(StartError::UnreadableMemberFile { .. })),
        "{found:?}"
    );
}

/// Stops all members after making sure that each has the logs' compacted entries in its state, and
/// corrupts the snapshots of the given members.
fn lose_states(cluster: &mut TestCluster, ids: &[u64]) {
    ids.iter().for_each(|id| cluster.compact(*id));
    cluster.commands(1);
    outcome(cluster.at(1).take_snapshot()).expect("snapshot should succeed");
    (1..=3).for_each(|id| cluster.stop(id));
    for id in ids {
        cluster
            .snapshots(*id)
            .iter()
            .for_each(|path| flip_a_bit(path));
    }
}

#[test]
fn replica_that_waits_at_startup_rejects_requests_and_can_be_stopped() {
    let mut cluster = TestCluster::new("heal-waits");
    let before = cluster.at(3).status();
    lose_states(&mut cluster, &[3]);
    let replica = cluster.try_to_start(3).expect("start should not fail");
    let status = replica.status();
    assert_eq!(
        (status.stopped, status.cluster_id),
        (None, before.cluster_id)
    );
    assert_eq!(status.members, before.members);
    let reason = status.repair.and_then(|repair| repair.waiting);
    assert!(reason.is_some_and(|reason| reason.contains("member 2")));
    assert_eq!(
        outcome(replica.propose("x".into())),
        Err(ProposeError::Repairing)
    );
    assert_eq!(outcome(replica.read(|_| ())), Err(ReadError::Repairing));
    assert_eq!(
        outcome(replica.read_stale(|_| ())).err(),
        Some(ReadError::Repairing)
    );
    until("a warning", || {
        cluster.has_reported("waiting for peers").then_some(())
    });

    let stopped = outcome(replica.stop());
    assert!(
        matches!(stopped, Err(StopReason::CorruptState(_))),
        "{stopped:?}"
    );
    // The directory was released.
    cluster.start(3);
    cluster.stop(3);
}

#[test]
fn two_corrupt_members_keep_their_data() {
    let mut cluster = TestCluster::new("heal-mutual");
    lose_states(&mut cluster, &[2, 3]);
    (1..=3).for_each(|id| cluster.start(id));
    for id in [2, 3] {
        cluster.await_waiting(id, "member 1: it has no leader");
        assert!(cluster.data(id).join("manifest").exists());
        assert!(!cluster.data(id).join("corrupt").exists());
    }
}

#[test]
fn wiped_member_reports_that_it_waits_for_a_leader() {
    let mut cluster = TestCluster::new("heal-wiped-waits");
    (1..=3).for_each(|id| cluster.stop(id));
    fs::remove_dir_all(cluster.data(3)).expect("delete should succeed");
    cluster.start(3);
    cluster.await_waiting(3, "no leader");
}

fn remove(through: &Replica<Journal>, id: u64) {
    until("the removal", || {
        let removed = outcome(through.change_members(MemberChange::new().remove(id)));
        let is_gone = through.status().members.iter().all(|it| it.id.0 != id);
        (removed.is_ok() || is_gone).then_some(())
    });
}

#[test]
fn repair_finds_members_that_joined_while_the_replica_was_down() {
    let mut cluster = TestCluster::new("heal-replaced");
    cluster.stop(3);
    cluster.damage(3);
    let addresses = members(2);
    for (id, (_, address)) in [4, 5].into_iter().zip(&addresses) {
        let builder = cluster
            .builder(id)
            .join([&cluster.members[0].1])
            .address(address);
        let replica = builder
            .start(Journal::default)
            .and_then(await_start)
            .expect("replica should join");
        outcome(replica.status_when(|it| it.is_voter)).expect("replica should be promoted");
        cluster.replicas.push(Some(replica));
    }
    for id in [1, 2] {
        remove(cluster.at(4), id);
        cluster.stop(id);
    }
    let builder = cluster
        .builder(3)
        .join([&addresses[0].1])
        .address(&cluster.members[2].1);
    cluster.replicas[2] = Some(
        builder
            .start(Journal::default)
            .and_then(await_start)
            .expect("replica should start"),
    );
    cluster.await_healthy(3);
}

#[test]
fn waiting_member_stops_if_it_was_removed() {
    let mut cluster = TestCluster::new("heal-removed");
    lose_states(&mut cluster, &[3]);
    [1, 2].into_iter().for_each(|id| cluster.start(id));
    remove(cluster.at(1), 3);
    // Neither member may still list the third one.
    cluster.commands(2);
    [1, 2].into_iter().for_each(|id| cluster.stop(id));
    cluster.start(3);
    cluster.await_waiting(3, "member 2");
    [1, 2].into_iter().for_each(|id| cluster.start(id));
    assert_eq!(
        until("the stop", || cluster.at(3).status().stopped),
        StopReason::Removed
    );
    assert!(!cluster.dir.0.join("3.member").exists());

    // This time, the peers already respond during startup.
    cluster.stop(3);
    cluster.start(3);
    assert_eq!(
        until("the stop", || cluster.at(3).status().stopped),
        StopReason::Removed
    );
}

#[test]
fn failed_write_of_the_member_file_is_retried() {
    let mut cluster = TestCluster::new("member-file-retry");
    cluster.stop(3);
    // A directory in its place makes the write fail.
    let file = cluster.dir.0.join("3.member");
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    cluster.start(3);
    cluster.propose(3, "after the restart");
    until("a warning", || {
        cluster
            .has_reported("cannot write the member file")
            .then_some(())
    });
    fs::remove_dir(&file).unwrap();
    until("the member file", || file.is_file().then_some(()));
}
