//! Linearizable reads, lease reads, reads at an index and stale reads.

use std::sync::atomic::Ordering;
use std::time::Duration;

use littleraft::Builder;
use littleraft::config::Timing;
use littleraft::error::{ProposeError, ReadError, Unavailable, UnknownCause};
use littleraft::request::ProposeOptions;

use crate::common::{
    Journal, Journals, TIMEOUT, assert_proposal_times_out, response, test_config, time, until,
    until_some, wait,
};

#[test]
fn read_at_least_sees_write_on_any_replica() {
    // The last read waits for this timeout.
    let cluster = Journals::with(3, |builder| {
        builder.config(test_config(|config| config.timeout = Duration::from_secs(5)))
    });
    let leader = cluster.leader();
    let follower = cluster.follower();
    for number in 1..=50 {
        wait(cluster.at(leader).propose(format!("{number}").into()))
            .expect("proposal should succeed");
        let token = cluster.at(leader).status().applied;
        let read = cluster.at(follower).read_at_least(token, |journal| journal.commands.len());
        assert_eq!(wait(read), Ok(number));
    }
    let index = cluster.at(leader).status().last_index + 1_000;
    let error = wait(cluster.at(follower).read_at_least(index, |_| ()));
    assert_eq!(error, Err(Unavailable::NotReached(index).into()));
}

#[test]
fn isolated_leader_serves_no_read_or_query() {
    let cluster = Journals::new(3);
    let leader = cluster.at(cluster.leader());
    assert_eq!(wait(leader.read(|_| ())), Ok(()));
    cluster.hub.isolate(leader.id().0);
    let read = leader.read(|_| ());
    let query = leader.query_leader("count");
    assert_proposal_times_out(leader);
    assert!(!read.is_ready(), "no quorum has confirmed the read");
    assert!(!query.is_ready(), "no quorum has confirmed the query");
    cluster.hub.heal();
    assert_eq!(wait(read), Ok(()));
    wait(query).expect("query should succeed");
}

#[test]
fn any_replica_can_query_the_leader() {
    let mut cluster = Journals::new(3);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let term = cluster.at(leader).status().term;
    for sender in [leader, follower] {
        let answer = wait(cluster.at(sender).query_leader("who leads"));
        assert_eq!(answer, Ok(format!("who leads in term {term}").into()));
    }
    let bytes = (16 << 10) + 1;
    let max_bytes = 16 << 10;
    let too_long = wait(cluster.at(leader).query_leader(vec![0; bytes]));
    let sizes = format!("limit: {max_bytes} bytes, size: {bytes} bytes");
    assert!(matches!(too_long, Err(ReadError::Invalid(text)) if text.contains(&sizes)));

    cluster.kill(leader);
    // The query is first sent to the failed leader.
    let answer =
        wait(cluster.at(follower).query_leader("who leads")).expect("query should be retried");
    assert!(!answer.ends_with(format!("in term {term}").as_bytes()));
}

#[test]
fn stale_read_ages_without_contact() {
    let mut cluster = Journals::new(3);
    let leader = cluster.leader();
    let follower = cluster.follower();
    wait(cluster.at(leader).propose("x".into())).expect("proposal should succeed");
    let token = cluster.at(leader).status().applied;
    wait(cluster.at(follower).read_at_least(token, |_| ()))
        .expect("follower should apply the write");
    let stale = || wait(cluster.at(follower).read_stale(|journal| journal.commands.len()));
    let fresh = stale().expect("read should succeed");
    assert_eq!(fresh.value, 1);
    assert!(fresh.applied >= token);
    let others = [1, 2, 3].into_iter().filter(|id| *id != follower);
    others.for_each(|id| cluster.kill(id));
    let isolated = until_some("the follower is out of contact", || {
        let read = wait(cluster.at(follower).read_stale(|journal| journal.commands.len()));
        let read = read.expect("stale read should not need a quorum");
        (read.age > Some(Duration::from_millis(300))).then_some(read)
    });
    assert_eq!(isolated.value, 1);
    cluster.kill(follower);
    cluster.start(follower);
    let restarted = wait(cluster.at(follower).read_stale(|_| ())).expect("read should succeed");
    assert_eq!(restarted.age, None);
}

#[test]
fn followers_apply_without_a_heartbeat() {
    let cluster = Journals::new(3);
    let leader = cluster.at(cluster.leader());
    let silent = Timing { heartbeat: TIMEOUT, election: 10 * TIMEOUT };
    wait(leader.set_timing(silent)).expect("timing should be valid");
    let started_at = time::now();
    // The first write may still be followed by a heartbeat at the previous interval.
    for _ in 0..3 {
        wait(leader.propose("x".into())).expect("proposal should succeed");
        let index = leader.status().applied;
        until("all replicas have applied the write", || {
            let mut replicas = cluster.running();
            replicas.all(|replica| replica.status().applied >= index)
        });
    }
    assert!(time::now() - started_at < silent.heartbeat);
}

/// With a lease, the leader skips the round of heartbeats, so unresponsive followers do not delay a
/// read.
#[test]
fn lease_read_needs_no_round_trip() {
    let longest = Duration::from_secs(2);
    let drift = Duration::from_millis(1);
    let slow = Timing { heartbeat: Duration::from_millis(20), election: Duration::from_secs(2) };
    let leases = |builder: Builder<Journal>| {
        builder.timing(slow).config(test_config(|config| {
            config.lease_duration = Some(longest);
            config.clock_drift = drift;
        }))
    };
    let mut cluster = Journals::with(3, leases);
    let leader = until_some("a leader", || {
        let mut running = cluster.running();
        let leader =
            running.find(|replica| replica.status().state == littleraft::status::State::Leader);
        leader.map(|replica| replica.id().0)
    });
    wait(cluster.at(leader).propose("x".into())).expect("proposal should succeed");
    until("all followers have granted the lease", || {
        let applied = |id| cluster.at(id).status().applied;
        let all = [1, 2, 3].map(applied);
        all == [all[0]; 3]
    });
    let others = [1, 2, 3].into_iter().filter(|id| *id != leader);
    others.for_each(|id| cluster.kill(id));
    let read = wait(cluster.at(leader).read(|journal| journal.commands.len()));
    assert_eq!(read, Ok(1));
}

#[test]
fn lease_ends_after_its_duration_minus_the_clock_drift() {
    let millis = Duration::from_millis;
    for (longest, drift) in [(millis(500), millis(0)), (millis(2000), millis(1500))] {
        let config = test_config(|config| {
            config.lease_duration = Some(longest);
            config.clock_drift = drift;
        });
        let slow = Timing { heartbeat: millis(20), election: millis(3000) };
        let cluster = Journals::with(3, |builder| builder.timing(slow).config(config.clone()));
        let leader = cluster.at(cluster.leader());
        wait(leader.propose("x".into())).unwrap();
        cluster.hub.isolate(leader.id().0);
        for has_lease in [true, false] {
            time::sleep(millis(300));
            assert_eq!(time::timeout(millis(10), leader.read(|_| ())).is_some(), has_lease);
        }
    }
}

#[test]
fn read_after_blocked_command_times_out() {
    let machine = Journal::default();
    let should_block = machine.should_block.clone();
    let is_blocked = machine.is_blocked.clone();
    should_block.store(true, Ordering::SeqCst);
    let mut cluster = Journals::on_threads(1);
    cluster.kill(1);
    let with_short_timeout = |builder: Builder<Journal>| {
        builder.config(test_config(|config| config.timeout = Duration::from_millis(500)))
    };
    cluster.start_with(1, machine, with_short_timeout);
    // Otherwise, the command could time out before the election.
    cluster.leader();
    let blocked = cluster.at(1).propose("stuck".into());
    until("the state machine is blocked", || is_blocked.load(Ordering::SeqCst));
    let read = wait(cluster.at(1).read(|journal| journal.commands.len()));
    assert_eq!(read, Err(Unavailable::MachineBusy.into()));
    assert_eq!(wait(blocked), Err(ProposeError::Unknown(UnknownCause::Timeout)));
    should_block.store(false, Ordering::SeqCst);
    let options = ProposeOptions::new().timeout(TIMEOUT);
    let proposed = cluster.at(1).propose_with("on".into(), options);
    assert_eq!(response(proposed), Ok(2));
}
