//! Waiting for a change of the local state.

use std::io::{Cursor, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use littleraft::disk::MemoryDisk;
use littleraft::error::{ReadError, Unavailable};
use littleraft::raw::Snapshot;
use littleraft::transport::MemoryCluster;
use littleraft::{Pending, Replica};
use littleraft_admin::offline::{Backup, take_backup};
use littleraft_core::message::Body;
use littleraft_test_support::until;

use crate::common::filter::Filter;
use crate::common::hosts::{Hosts, await_status, await_voters, compact, propose};
use crate::common::{Journal, Journals, TIMEOUT, stop, test_config, time, wait};

const LIMIT: usize = 65_536;

/// Waits for at least `count` commands, and returns their number.
fn read_when_length(replica: &Replica<Journal>, count: usize) -> Pending<usize, ReadError> {
    replica.read_when(move |journal| Some(journal.commands.len()).filter(|len| *len >= count))
}

/// Waits until the replica has received all earlier calls of `read_when`, and has checked them
/// unless it is still joining.
fn await_check(replica: &Replica<Journal>) {
    let result = wait(replica.read_stale(|_| ()));
    assert!(matches!(result, Ok(_) | Err(ReadError::Unavailable(Unavailable::Joining(_)))));
}

#[test]
fn current_state_is_checked_without_a_leader() {
    let mut cluster = Journals::new(3);
    propose(cluster.at(1), "x");
    cluster.kill(2);
    cluster.kill(3);
    time::sleep(TIMEOUT);
    assert_eq!(wait(read_when_length(cluster.at(1), 1)), Ok(1));
}

#[test]
fn wait_outlasts_the_timeout_and_sees_a_later_command() {
    let cluster = Journals::new(3);
    let leader = cluster.at(cluster.leader());
    let follower = cluster.at(cluster.follower());
    let waiting = read_when_length(follower, 2);
    propose(leader, "first");
    time::sleep(2 * TIMEOUT);
    assert!(!waiting.is_ready());
    propose(leader, "second");
    assert_eq!(wait(waiting), Ok(2));
}

#[test]
fn change_in_a_snapshot_is_seen() {
    let cluster = Journals::with(3, |builder| {
        builder.config(test_config(|config| {
            config.retained_entries = Some(0);
            config.catch_up_bytes = 0;
            // No entry may follow the snapshot, because it would cause another check.
            config.digest_interval = None;
        }))
    });
    let leader = cluster.at(cluster.leader());
    let follower = cluster.at(cluster.follower());
    let waiting = follower.read_when(|journal| journal.commands.first().map(|_| journal.restored));
    cluster.hub.isolate(follower.id().0);
    compact(leader);
    cluster.hub.heal();
    assert_eq!(wait(waiting), Ok(1));
}

#[test]
fn wait_continues_from_joining_to_the_initial_state() {
    let hosts = Hosts::new();
    let joining = hosts.start(hosts.joining(2, 1));
    let waiting = joining.read_when(|journal| Some(journal.commands.concat()));
    await_check(&joining);
    let factory = || Journal { commands: vec!["initial".into()], ..Journal::default() };
    let _founder = hosts.track(hosts.initial(1, 1).start(factory).unwrap());
    assert_eq!(wait(waiting), Ok("initial".into()));
}

#[test]
fn backup_that_is_restored_after_joining_is_seen() {
    let hosts = Hosts::new();
    let original = hosts.start(hosts.builder(3).members([(3, hosts.address(3))]));
    propose(&original, "x");
    let mut snapshot = time::block_on(take_backup(&original)).unwrap();
    let mut bytes = Vec::new();
    snapshot.write_to(&mut bytes).unwrap();
    let input = || Cursor::new(bytes.clone());
    let backup = Backup::verify(input()).unwrap();
    let start = |id| {
        let restoration = backup.restoration(id, hosts.members(2));
        backup.restore_cluster(input(), &hosts.data(id), &restoration, None).unwrap();
        // The backup must become visible without an election.
        let is_joining = |body: &Body| matches!(body, Body::Join(_) | Body::JoinReply(_));
        let transport = Filter::new(hosts.hub().transport(id), is_joining);
        hosts.start(hosts.initial(id, 2).cluster(transport))
    };
    let first = start(1);
    let waiting = read_when_length(&first, 1);
    await_check(&first);
    assert!(!waiting.is_ready());
    let _second = start(2);
    assert_eq!(wait(waiting), Ok(1));
}

#[test]
fn witness_checks_its_placeholder() {
    let hosts = Hosts::new();
    let config = test_config(|config| config.witnesses = vec![3.into()]);
    let _full = [1, 2].map(|id| hosts.start(hosts.initial(id, 3).config(config.clone())));
    let witness = hosts.start_witness(hosts.initial(3, 3).config(config));
    await_status(&witness, |status| status.leader.is_some());
    assert_eq!(wait(witness.read_when(|_| Some(()))), Ok(()));
}

#[test]
fn stop_fails_the_wait() {
    let hosts = Hosts::new();
    let member = hosts.start(hosts.initial(1, 1));
    let joining = hosts.start(hosts.joining(2, 3));
    for replica in [member, joining] {
        let waiting = read_when_length(&replica, 1);
        await_check(&replica);
        stop([replica.clone()]);
        for pending in [waiting, read_when_length(&replica, 0)] {
            assert_eq!(wait(pending), Err(Unavailable::Stopped.into()));
        }
    }
}

#[test]
fn repair_fails_the_wait() {
    let hosts = Hosts::new();
    let [first, _second, third] = [1, 2, 3].map(|id| hosts.start(hosts.initial(id, 3)));
    propose(&third, "before");
    let waiting = read_when_length(&third, 2);
    third.report_corruption(|_| Err(ErrorKind::InvalidData.into()));
    assert_eq!(wait(waiting), Err(Unavailable::Repairing.into()));

    await_status(&third, |status| status.repair.is_some());
    await_voters(&third);
    let waiting = read_when_length(&third, 2);
    propose(&first, "after");
    assert_eq!(wait(waiting), Ok(2));
}

#[test]
fn repair_of_a_joining_replica_fails_the_wait() {
    let hosts = Hosts::new();
    let [_first, _second, third] = hosts.start_three_stores(|builder| builder);
    stop([third]);
    hosts.delete_log(3);
    let third = hosts.start_store(hosts.initial(3, 3));
    let waiting = third.read_when(|_| None::<()>);
    assert_eq!(wait(waiting), Err(Unavailable::Repairing.into()));
}

#[test]
fn panic_fails_only_its_wait() {
    let cluster = Journals::new(1);
    let replica = cluster.at(1);
    let panicking = replica.read_when(|journal| {
        assert!(journal.commands.is_empty(), "injected panic");
        None::<()>
    });
    let waiting = read_when_length(replica, 2);
    propose(replica, "first");
    assert_eq!(wait(panicking), Err(ReadError::Panicked));
    propose(replica, "second");
    assert_eq!(wait(waiting), Ok(2));
}

#[test]
fn waits_have_their_own_limit() {
    let cluster = Journals::new(1);
    let replica = cluster.at(1);
    propose(replica, "first");
    let mut waiting: Vec<_> = (0..LIMIT).map(|_| read_when_length(replica, 2)).collect();
    wait(replica.read(|_| ())).unwrap();
    wait(replica.read_stale(|_| ())).unwrap();
    assert_eq!(wait(read_when_length(replica, 0)), Err(Unavailable::Busy.into()));

    waiting.pop();
    waiting.push(read_when_length(replica, 2));
    propose(replica, "second");
    assert!(waiting.into_iter().all(|pending| wait(pending) == Ok(2)));
}

#[test]
fn dropped_wait_releases_its_closure_immediately() {
    let cluster = Journals::new(1);
    let replica = cluster.at(1);
    propose(replica, "first");
    let calls = Arc::new(AtomicUsize::new(0));
    let count_calls = || {
        let calls = calls.clone();
        replica.read_when(move |_| {
            calls.fetch_add(1, Ordering::SeqCst);
            None::<()>
        })
    };
    let checked = count_calls();
    await_check(replica);
    let queued = count_calls();
    drop((checked, queued));
    assert_eq!(Arc::strong_count(&calls), 1);
    propose(replica, "second");
    assert_eq!(calls.load(Ordering::SeqCst), 1);
}

/// Runs in real time, because a check takes no virtual time.
#[test]
fn last_change_is_seen_although_many_waits_skip_it() {
    let builder = Replica::builder(1).members([(1, "1")]).disk(MemoryDisk::new());
    let replica = builder.cluster(MemoryCluster::new().link(1)).start(Journal::default).unwrap();
    replica.started().wait().unwrap();
    let mut idle = Vec::new();
    for _ in 0..30 {
        idle.extend((0..1_000).map(|_| read_when_length(&replica, usize::MAX)));
        replica.read_stale(|_| ()).wait().unwrap();
    }
    let waiting = read_when_length(&replica, 2);
    for command in ["checked", "skipped"] {
        replica.propose(command.into()).wait().unwrap();
    }
    until("the last change to be seen", || waiting.is_ready());
    assert_eq!(waiting.wait(), Ok(2));
    assert!(!idle.iter().any(Pending::is_ready));
}
