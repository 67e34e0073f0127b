//! Backoff, shutdown, and the followers' view of the archive.

use little_raft::status::State;

use super::store::Fault;
use super::*;

const LAZY: Settings = Settings {
    max_lag: Duration::from_secs(3_600),
    ..QUICK
};

/// Starts two replicas, and returns them with the leader first.
fn leader_and_follower() -> [Replica<List>; 2] {
    let hub = MemoryCluster::new();
    let mut replicas = [1, 2].map(|id| {
        let builder = Replica::builder(id).members([(1, "1"), (2, "2")]);
        let builder = builder.cluster(hub.link(id)).storage(MemoryStorage::new());
        let started = builder.timeout(TIMEOUT).start(List::default());
        started.expect("start")
    });
    replicas[0].propose("first").wait().expect("propose");
    replicas.sort_by_key(|it| it.status().state != State::Leader);
    replicas
}

/// Waits for a condition that needs `leader` to lead. An overloaded host may cause elections.
fn while_leading(leader: &Replica<List>, what: &str, holds: impl Fn() -> bool) {
    until(what, || {
        let leads = leader.status().state == State::Leader;
        (leads || leader.transfer_leadership(Some(leader.id())).wait().is_ok()) && holds()
    });
}

#[test]
fn rejected_uploads_are_retried_with_backoff() {
    let (store, archive) = archive();
    let member = Member::alone(&archive);
    store.fail(Fault::Full);
    member.write("rejected");
    let rejected = || store.rejected.lock().expect("not poisoned").clone();
    until("seven attempts", || rejected().len() >= 7);
    let times = rejected();
    assert!(times[6] - times[5] >= QUICK.max_lag * 16);
}

#[test]
fn stop_archives_the_last_write_without_a_quorum() {
    let (_, archive) = archive();
    let [leader, follower] = leader_and_follower();
    let leader = Member::of(leader, &archive, LAZY);
    while_leading(&leader.replica, "a flush", || {
        leader.archiver.flush(Duration::from_secs(1))
    });
    leader.write("last");
    let all = leader.list();
    follower.stop().wait().expect("stop");
    leader.stop();
    assert_eq!(replay(&archive, Moment::Newest).expect("replay"), all);
}

#[test]
fn follower_reports_a_leader_that_archives_elsewhere() {
    let ((_, archive), (_, other)) = (archive(), archive());
    let [leader, follower] = leader_and_follower();
    let follower = Member::of(follower, &archive, QUICK);
    let start = |archive: &Archive| archive.write(&leader, QUICK).expect("start");
    // The leader starts without an archive, then gets the right one, and then another one.
    for (target, is_behind) in [
        (None, true),
        (Some(&archive), false),
        (Some(&other), true),
        (Some(&archive), false),
    ] {
        let _archiver = target.map(start);
        while_leading(&leader, "the follower's report", || {
            follower.write("write");
            let status = follower.archiver.status();
            let names_url = status.error.is_some_and(|it| it.contains("--archive-url"));
            status.behind_since.is_some() == is_behind && names_url == is_behind
        });
    }
}
