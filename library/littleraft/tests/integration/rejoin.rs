//! Members that start without a log, on real disks and sockets.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io, thread};

use crate::common::durable::{Counter, Disk};
use crate::common::{
    Dir, Watchdog, await_start, members, outcome, stop, test_builder, timing, until,
};
use littleraft::cluster::{Inbox, MemoryCluster, Message, Reply};
use littleraft::config::BootstrapOptions;
use littleraft::error::{ReadError, StartError, StopReason};
use littleraft::raw::{Bytes, DurableStateMachine};
use littleraft::{Builder, Cluster, Replica};
use littleraft_tools::recover::{Recovery, recover_cluster};
use littleraft_tools::restore::{Restoration, restore_cluster};

/// Up to three hosts, each with a volume that holds the data directory and the member file.
struct Hosts {
    dir: Dir,
    members: Vec<(u64, String)>,
    _watchdog: Watchdog,
}

impl Hosts {
    fn new(name: &str) -> Self {
        Self {
            dir: Dir::new(name),
            members: members(3),
            _watchdog: Watchdog::new(),
        }
    }

    fn log(&self, id: u64) -> PathBuf {
        self.dir.0.join(format!("{id}/data"))
    }

    fn wipe(&self, id: u64) {
        fs::remove_dir_all(self.dir.0.join(id.to_string())).expect("delete should succeed");
    }

    fn builder(&self, id: u64) -> Builder<Counter> {
        test_builder(id).data_dir(self.log(id)).timing(timing())
    }

    fn of_three(&self, id: u64) -> Builder<Counter> {
        let builder = self.builder(id).members(self.members.clone());
        builder.bootstrap(|bootstrap| bootstrap.wait_for_all = true)
    }

    fn alone(&self, id: u64) -> Builder<Counter> {
        let own = self.members[id as usize - 1].clone();
        self.builder(id).members([own])
    }

    fn joining(&self, id: u64, peer: u64) -> Builder<Counter> {
        let address = |id: u64| &self.members[id as usize - 1].1;
        self.builder(id).join([address(peer)]).address(address(id))
    }

    /// Restores a member whose counter is 1,000, and returns its state.
    fn restore(&self, id: u64) -> Disk {
        self.restore_among(id, &self.members)
    }

    fn restore_among(&self, id: u64, members: &[(u64, String)]) -> Disk {
        self.restore_with(&Restoration::new(id, members.to_vec(), "backup"))
    }

    fn restore_with(&self, restoration: &Restoration) -> Disk {
        restore_cluster(self.log(restoration.replica().0), restoration)
            .expect("restore should succeed");
        let (disk, (position, library)) = (Disk::default(), restoration.machine_at());
        let mut counter = Counter::open(&disk);
        counter.count = 1_000;
        let committed = counter.commit(position, &library);
        committed.expect("commit should succeed");
        disk
    }
}

fn try_start(builder: Builder<Counter>, disk: &Disk) -> Result<Replica<Counter>, StartError> {
    let disk = disk.clone();
    builder
        .start_any(move || Counter::open(&disk))
        .and_then(await_start)
}

fn start(builder: Builder<Counter>, disk: &Disk) -> Replica<Counter> {
    try_start(builder, disk).expect("replica should start")
}

fn count(replica: &Replica<Counter>) -> u64 {
    until("the replica serves reads", || {
        outcome(replica.read(|counter| counter.count)).ok()
    })
}

/// Runs a single-member cluster for one command, and returns its state.
fn run_alone(builder: Builder<Counter>) -> Disk {
    let disk = Disk::default();
    let replica = start(builder, &disk);
    assert_eq!(outcome(replica.propose("+1".into())), Ok(1));
    stop([replica]);
    disk
}

#[test]
fn wiped_member_rejoins_a_restored_cluster() {
    let hosts = Hosts::new("rejoin-restored");
    let [first, second, third] = [1, 2, 3].map(|id| start(hosts.of_three(id), &hosts.restore(id)));
    assert_eq!(count(&third), 1_000);
    stop([third]);
    hosts.wipe(3);
    let third = start(hosts.of_three(3), &Disk::default());
    assert_eq!(count(&third), 1_000);
    stop([first, second, third]);
}

#[test]
fn empty_member_finds_a_restored_cluster_that_starts_later() {
    let hosts = Hosts::new("rejoin-late");
    let third = start(hosts.of_three(3), &Disk::default());
    let [first, second] = [1, 2].map(|id| start(hosts.of_three(id), &hosts.restore(id)));
    assert_eq!(count(&third), 1_000);
    assert_eq!(third.status().cluster_id, first.status().cluster_id);
    stop([first, second, third]);
}

/// A transport whose requests take longer than a first start waits for them.
struct Distant<C>(C);

impl<C: Cluster> Cluster for Distant<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.0.start(inbox)
    }

    fn send(&self, to: &str, message: Box<Message>) {
        self.0.send(to, message);
    }

    fn max_message_bytes(&self) -> usize {
        self.0.max_message_bytes()
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration, reply: Reply) {
        let late_reply = move |response| {
            thread::spawn(|| {
                thread::sleep(Duration::from_millis(1200));
                reply(response);
            });
        };
        self.0
            .request(address, request, timeout, Box::new(late_reply));
    }
}

#[test]
fn empty_member_finds_a_distant_restored_cluster() {
    let (hosts, hub) = (Hosts::new("rejoin-distant"), MemoryCluster::new());
    let [first, second] =
        [1, 2].map(|id| start(hosts.of_three(id).cluster(hub.link(id)), &hosts.restore(id)));
    assert_eq!(count(&first), 1_000);
    let third = start(
        hosts.of_three(3).cluster(Distant(hub.link(3))),
        &Disk::default(),
    );
    assert_eq!(count(&third), 1_000);
    stop([first, second, third]);
}

#[test]
fn state_of_another_cluster_cannot_join() {
    let hosts = Hosts::new("rejoin-foreign");
    let disk = run_alone(hosts.alone(1));
    hosts.wipe(1);
    let second = start(hosts.alone(2), &Disk::default());
    assert_eq!(count(&second), 0);
    let joined = try_start(hosts.joining(1, 2), &disk).map(drop);
    assert!(
        matches!(joined, Err(StartError::ForeignState)),
        "{joined:?}"
    );
    assert_eq!(second.status().members.len(), 1);
    stop([second]);
}

/// Both clusters have the same settings, and the same positions in their logs.
#[test]
fn state_does_not_start_with_the_log_of_another_cluster() {
    let hosts = Hosts::new("rejoin-swapped");
    let disk = run_alone(hosts.alone(1));
    hosts.wipe(1);
    run_alone(hosts.alone(1));
    let started = try_start(hosts.alone(1), &disk).map(drop);
    assert!(
        matches!(started, Err(StartError::ForeignState)),
        "{started:?}"
    );
}

#[test]
fn sole_member_without_its_log_needs_a_recovery() {
    let hosts = Hosts::new("rejoin-sole");
    let disk = run_alone(hosts.alone(1));
    hosts.wipe(1);
    let impatient = hosts
        .alone(1)
        .options(|options| options.timeout = 3 * timing().election);
    let waiting = start(impatient, &disk);
    assert_eq!(outcome(waiting.read(|_| ())), Err(ReadError::NoLeader));
    stop([waiting]);

    recover_cluster(hosts.log(1), &Recovery::accept_data_loss()).expect("recovery should succeed");
    let first = start(hosts.alone(1), &disk);
    let second = start(hosts.joining(2, 1), &Disk::default());
    assert_eq!(count(&second), 1);
    stop([first, second]);
}

#[test]
fn witness_cluster_is_recovered_from_the_only_state() {
    let hosts = Hosts::new("rejoin-witness");
    let witnesses = |bootstrap: &mut BootstrapOptions| bootstrap.witnesses = vec![3.into()];
    let full = |id| hosts.of_three(id).bootstrap(witnesses);
    let witness = test_builder(3).members(hosts.members.clone());
    let witness = witness.data_dir(hosts.log(3)).timing(timing());
    let witness = witness
        .bootstrap(witnesses)
        .start_witness()
        .and_then(await_start);
    let witness = witness.expect("witness should start");
    let disk = Disk::default();
    let replicas = [start(full(1), &disk), start(full(2), &Disk::default())];
    assert_eq!(count(&replicas[0]), 0);
    assert_eq!(outcome(replicas[0].propose("+1".into())), Ok(1));
    stop(replicas);

    fs::remove_dir_all(hosts.log(1)).expect("delete should succeed");
    stop([start(full(1), &disk)]);
    recover_cluster(hosts.log(1), &Recovery::accept_data_loss()).expect("recovery should succeed");
    let first = start(full(1), &disk);
    hosts.wipe(2);
    let second = start(hosts.joining(2, 1), &Disk::default());
    assert_eq!(count(&second), 1);
    stop([first, second]);
    stop([witness]);
}

/// Grows a cluster from one member to three, and stops and wipes the first member.
fn grow_and_wipe_first(hosts: &Hosts, first: Replica<Counter>) -> [Replica<Counter>; 2] {
    let others = [2, 3].map(|id| start(hosts.joining(id, 1), &Disk::default()));
    for replica in &others {
        until("all members are voters", || {
            let members = replica.status().members;
            let settled = members
                .iter()
                .filter(|it| !it.promote_when_caught_up && it.role == it.next_role);
            (settled.count() == 3).then_some(())
        });
    }
    stop([first]);
    hosts.wipe(1);
    others
}

#[test]
fn wiped_first_member_stops_its_duplicate_cluster() {
    let hosts = Hosts::new("rejoin-duplicate");
    let first = start(hosts.alone(1), &run_alone(hosts.alone(1)));
    let [second, third] = grow_and_wipe_first(&hosts, first);
    // Stop the others, so that they cannot contact the first member before it bootstraps.
    stop([second, third]);
    let disk = run_alone(hosts.alone(1));
    let duplicate = start(hosts.alone(1), &disk);
    let others = [2, 3].map(|id| start(hosts.joining(id, 1), &Disk::default()));
    let reason = until("the duplicate stops", || duplicate.status().stopped);
    assert!(
        matches!(reason, StopReason::ClusterConflict { .. }),
        "{reason}"
    );
    assert!(hosts.log(1).join("manifest").exists());
    assert_eq!(count(&others[0]), 1);
    stop(others);
    assert_stays_stopped(&hosts, duplicate, &disk);
}

#[test]
fn duplicate_with_several_members_stops() {
    for is_restored in [false, true] {
        let mut hosts = Hosts::new("rejoin-grown-duplicate");
        hosts.members = members(4);
        stop(if is_restored {
            restore_grow_and_wipe_first(&hosts)
        } else {
            grow_and_wipe_first(&hosts, start(hosts.alone(1), &run_alone(hosts.alone(1))))
        });
        let duplicate = [hosts.alone(1), hosts.joining(4, 1)].map(|it| start(it, &Disk::default()));
        outcome(duplicate[1].status_when(|it| it.is_voter)).expect("replica should be promoted");

        let original = [2, 3].map(|id| start(hosts.joining(id, 1), &Disk::default()));
        for replica in &duplicate {
            let reason = until("the duplicate stops", || replica.status().stopped);
            assert!(
                matches!(reason, StopReason::ClusterConflict { .. }),
                "{reason}"
            );
        }
        assert!(count(&original[0]) > 0);
        stop(original);
    }
}

#[track_caller]
fn assert_stays_stopped(hosts: &Hosts, duplicate: Replica<Counter>, disk: &Disk) {
    let stopped = outcome(duplicate.stop());
    assert!(
        matches!(stopped, Err(StopReason::ClusterConflict { .. })),
        "{stopped:?}"
    );
    let error = try_start(hosts.alone(1), disk).expect_err("a duplicate should not restart");
    assert!(error.to_string().contains("older cluster"), "{error}");
}

/// Restores a single member, and grows its cluster. The first member's disk is then lost.
fn restore_grow_and_wipe_first(hosts: &Hosts) -> [Replica<Counter>; 2] {
    let first = start(hosts.alone(1), &hosts.restore_among(1, &hosts.members[..1]));
    grow_and_wipe_first(hosts, first)
}

#[test]
fn wiped_first_member_rejoins_its_restored_cluster() {
    let hosts = Hosts::new("rejoin-restored-grown");
    let others = restore_grow_and_wipe_first(&hosts);
    let patient = hosts
        .alone(1)
        .bootstrap(|bootstrap| bootstrap.wait_for_all = true);
    let first = start(patient, &Disk::default());
    assert_eq!(count(&first), 1_000);
    stop(others.into_iter().chain([first]));
}

#[test]
fn duplicate_of_a_restored_cluster_stops() {
    let hosts = Hosts::new("rejoin-restored-duplicate");
    stop(restore_grow_and_wipe_first(&hosts));
    let disk = run_alone(hosts.alone(1));
    let duplicate = start(hosts.alone(1), &disk);
    let others = [2, 3].map(|id| start(hosts.joining(id, 1), &Disk::default()));
    until("the duplicate stops", || duplicate.status().stopped);
    stop(others);
    assert_stays_stopped(&hosts, duplicate, &disk);
}

#[test]
fn member_that_lost_its_directory_does_not_join_a_duplicate() {
    let hosts = Hosts::new("rejoin-joins-duplicate");
    let first = start(hosts.alone(1), &run_alone(hosts.alone(1)));
    stop(grow_and_wipe_first(&hosts, first));
    assert_second_avoids_duplicate(&hosts);
}

#[test]
fn member_that_lost_its_directory_does_not_join_the_duplicate_of_a_restored_cluster() {
    let hosts = Hosts::new("rejoin-joins-restored-duplicate");
    stop(restore_grow_and_wipe_first(&hosts));
    assert_second_avoids_duplicate(&hosts);
}

#[track_caller]
fn assert_second_avoids_duplicate(hosts: &Hosts) {
    fs::remove_dir_all(hosts.log(2)).expect("delete should succeed");
    let duplicate = start(hosts.alone(1), &Disk::default());
    assert_eq!(count(&duplicate), 0);
    let second = start(hosts.joining(2, 1), &Disk::default());
    assert_eq!(duplicate.status().members.len(), 1);
    stop([duplicate, second]);
}

#[test]
fn wiped_majority_of_a_restored_cluster_does_not_bootstrap() {
    let hosts = Hosts::new("rejoin-restored-majority");
    let [first, second, third] = [1, 2, 3].map(|id| start(hosts.of_three(id), &hosts.restore(id)));
    until("all directories are bound", || {
        first
            .status()
            .members
            .iter()
            .all(|member| member.directory_id.is_some())
            .then_some(())
    });
    stop([second, third]);
    until("the leader is lost", || {
        first.status().leader.is_none().then_some(())
    });
    hosts.wipe(2);
    let second = start(
        hosts.builder(2).members(hosts.members.clone()),
        &Disk::default(),
    );
    until("the member waits for the restored cluster", || {
        (second.status().cluster_id == first.status().cluster_id).then_some(())
    });
    stop([first, second]);
}

#[test]
fn first_member_rejoins_members_that_joined_without_its_token() {
    let hosts = Hosts::new("rejoin-token");
    let with_token = || {
        hosts.alone(1).bootstrap(|bootstrap| {
            (bootstrap.token, bootstrap.wait_for_all) = ("prod".into(), true)
        })
    };
    let restoration =
        Restoration::new(1, hosts.members[..1].to_vec(), "backup").cluster_token("prod");
    let first = start(with_token(), &hosts.restore_with(&restoration));
    let others = grow_and_wipe_first(&hosts, first);
    let first = start(with_token(), &Disk::default());
    assert_eq!(count(&first), 1_000);
    stop(others.into_iter().chain([first]));
}

#[test]
fn restored_state_does_not_start_with_the_log_of_another_cluster() {
    let hosts = Hosts::new("rejoin-restored-state");
    let restored = hosts.restore_among(1, &hosts.members[..1]);
    hosts.wipe(1);
    run_alone(hosts.alone(1));
    let started = try_start(hosts.alone(1), &restored).map(drop);
    assert!(
        matches!(started, Err(StartError::ForeignState)),
        "{started:?}"
    );
}
