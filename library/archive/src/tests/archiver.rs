//! Backoff, shutdown, and the followers' view of the archive.

use littleraft::config::Timing;
use littleraft::status::State;

use super::store::Fault;
use super::*;

/// Starts two replicas, disables elections, and returns them with the leader first.
fn leader_and_follower() -> [Replica<List>; 2] {
    let hub = MemoryCluster::new();
    let mut replicas = [1, 2].map(|id| {
        let builder = Replica::builder(id).members([(1, "1"), (2, "2")]);
        let builder = builder.cluster(hub.link(id)).disk(MemoryDisk::new());
        let started = builder.config(config()).start(List::default);
        started.unwrap()
    });
    let long = Timing {
        election: TIMEOUT,
        ..Timing::default()
    };
    for replica in &replicas {
        until("the long timeout", || {
            replica.set_timing(long).wait().is_ok()
        });
    }
    replicas[0].propose("first".into()).wait().unwrap();
    replicas.sort_by_key(|replica| replica.status().state != State::Leader);
    replicas
}

#[test]
fn rejected_uploads_are_retried_with_backoff() {
    let (store, archive) = new_archive();
    let member = Member::alone(&archive);
    store.fail(Fault::Full);
    member.write("rejected");
    let rejected = || store.rejected.lock().clone();
    until("six attempts", || rejected().len() >= 6);
    let times = rejected();
    assert!(times[5] - times[4] >= QUICK.max_lag * 5);
}

#[test]
fn stop_archives_the_last_write_without_a_quorum() {
    let (_, archive) = new_archive();
    let [leader, follower] = leader_and_follower();
    let leader = Member::start_archiver(leader, &archive, LAZY);
    until("a flush", || leader.archiver.flush(Duration::from_secs(1)));
    leader.write("last");
    let all = leader.list();
    follower.stop().wait().unwrap();
    leader.stop();
    assert_eq!(replay(&archive, RecoveryTarget::Newest).unwrap(), all);
}

#[test]
fn follower_reports_a_leader_that_archives_elsewhere() {
    let (_, other) = new_archive();
    let (_, archive) = new_archive();
    let [leader, follower] = leader_and_follower();
    let follower = Member::start_archiver(follower, &archive, QUICK);
    let start = |archive: &Archive| archive.write(&leader, QUICK).unwrap();
    // The leader starts without an archive, and then alternates between the follower's archive and
    // a different archive.
    for (target, is_lagging) in [
        (None, true),
        (Some(&archive), false),
        (Some(&other), true),
        (Some(&archive), false),
    ] {
        let _archiver = target.map(start);
        until("the follower's report", || {
            follower.write("write");
            let status = follower.archiver.status();
            let names_url = status
                .error
                .is_some_and(|error| error.contains("--archive-url"));
            status.behind_since.is_some() == is_lagging && names_url == is_lagging
        });
    }
}

#[test]
fn stop_retries_until_the_store_recovers() {
    let (store, archive) = new_archive();
    let mut member = Member::start(alone().disk(MemoryDisk::new()), &archive, LAZY).flushed();
    member.archiver.drain_timeout = TIMEOUT;
    store.fail(Fault::Full);
    member.write("last");
    let all = member.list();
    std::thread::scope(|scope| {
        let stopping = scope.spawn(|| member.stop());
        // Wait until the store has rejected more writes than the flush and the first drain attempt
        // can account for, which shows that draining is retried.
        until("several attempts", || {
            stopping.is_finished() || store.rejected.lock().len() > 5
        });
        store.clear_fault();
    });
    assert_eq!(replay(&archive, RecoveryTarget::Newest).unwrap(), all);
}

#[test]
fn former_leader_archives_its_last_write_when_it_stops() {
    let (_, archive) = new_archive();
    let [leader, successor] = leader_and_follower();
    let old = Member::start_archiver(leader, &archive, LAZY);
    until("a flush", || old.archiver.flush(Duration::from_secs(1)));
    old.write("last");
    let all = old.list();
    let transfer = old.replica.transfer_leadership(Some(successor.id()));
    transfer.wait().unwrap();
    until("the leadership transfer", || {
        !old.archiver.status().is_writer
    });
    successor.stop().wait().unwrap();
    old.stop();
    assert_eq!(replay(&archive, RecoveryTarget::Newest).unwrap(), all);
}

#[test]
fn new_leader_without_a_quorum_continues_the_timeline_when_it_stops() {
    let (store, archive) = new_archive();
    let [leader, follower] = leader_and_follower();
    let first = archive.write(&leader, LAZY).unwrap();
    until("a flush", || first.flush(Duration::from_secs(1)));
    drop(first);
    store.fail(Fault::Offline);
    let new = Member::start_archiver(leader, &archive, LAZY);
    until("a failed takeover", || {
        new.archiver.status().error.is_some()
    });
    new.write("last");
    let all = new.list();
    follower.stop().wait().unwrap();
    store.clear_fault();
    new.stop();
    assert_eq!(replay(&archive, RecoveryTarget::Newest).unwrap(), all);
}
