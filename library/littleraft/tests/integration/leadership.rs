//! Leader-only work.

use std::sync::atomic::Ordering;

use littleraft::error::{ProposeError, StopReason};
use littleraft::internal::JoinCause;
use littleraft::status::State;

use crate::common::hosts::{Hosts, await_joining, make_leader};
use crate::common::{Journal, Journals, until, wait};

#[test]
fn leadership_waits_until_earlier_terms_are_applied() {
    let mut cluster = Journals::on_threads(3);
    let old = cluster.leader();
    let new = cluster.follower();
    let slow = Journal::default();
    let should_block = slow.should_block.clone();
    let is_blocked = slow.is_blocked.clone();
    should_block.store(true, Ordering::SeqCst);
    cluster.kill(new);
    cluster.start_with(new, slow, |builder| builder);
    wait(cluster.at(old).propose("stuck".into())).expect("proposal should succeed");
    until("the state machine is blocked", || is_blocked.load(Ordering::SeqCst));

    let leadership = cluster.at(new).leadership();
    let elected = cluster.at(new).status_when(|status| status.state == State::Leader);
    let elect = || _ = wait(cluster.at(cluster.leader()).transfer_leadership(Some(new.into())));
    until("the new leader is elected", || {
        elect();
        elected.is_ready()
    });
    assert!(!leadership.is_ready());

    should_block.store(false, Ordering::SeqCst);
    until("the leadership is ready", || {
        elect();
        leadership.is_ready()
    });
    let length = wait(cluster.at(new).read_stale(|journal| journal.commands.len()));
    assert_eq!(length.expect("read should succeed").value, 1);
}

#[test]
fn deposed_leader_is_notified_and_fenced() {
    let cluster = Journals::new(3);
    let old = cluster.leader();
    let leadership = wait(cluster.at(old).leadership()).unwrap();
    wait(leadership.propose("in time".into())).unwrap();
    let lost = leadership.lost();
    cluster.hub.isolate(old);
    assert_eq!(wait(lost), Ok(()));
    until("a later term", || {
        let is_later = |id| id != old && cluster.at(id).status().term > leadership.term();
        (1..=3).any(is_later)
    });
    cluster.hub.heal();
    let knows_successor = {
        let term = leadership.term();
        cluster.at(old).status_when(move |status| status.term > term && status.leader.is_some())
    };
    wait(knows_successor).expect("replica should be running");

    let late = wait(leadership.propose("late".into()));
    assert!(matches!(late, Err(ProposeError::TermMismatch { .. })), "{late:?}");
}

#[test]
fn leadership_stays_lost_after_a_reelection() {
    let cluster = Journals::new(3);
    let leader = cluster.at(cluster.leader());
    let earlier = wait(leader.leadership()).unwrap();
    make_leader(cluster.at(cluster.follower()));
    make_leader(leader);
    let current = wait(leader.leadership()).unwrap();
    assert!(earlier.lost().is_ready());
    assert!(!current.lost().is_ready());
}

#[test]
fn stop_ends_leadership_with_its_reason() {
    let cluster = Journals::new(1);
    let leadership = wait(cluster.at(1).leadership()).expect("replica should be elected");
    let lost = leadership.lost();
    assert!(!lost.is_ready());
    wait(cluster.at(1).stop()).expect("replica should stop cleanly");
    assert_eq!(wait(lost), Err(StopReason::Requested));
    let after_stop = wait(cluster.at(1).leadership());
    assert_eq!(after_stop.err(), Some(StopReason::Requested));
}

/// The status of an idle replica never changes, so no update discards the cancelled waits.
#[test]
fn cancelled_wait_does_not_keep_an_idle_replica_running() {
    let hosts = Hosts::new();
    let builder = hosts.idle(1);
    let weak = builder.weak_replica();
    // `Hosts::start` would keep another handle.
    let replica = builder.start(Journal::default).unwrap();
    await_joining(&replica, &JoinCause::Idle);

    drop(replica.leadership());
    let handle = replica.clone();
    drop(replica.status_when(move |_| handle.is_repairing()));
    drop(replica);
    until("the last handle is dropped", || weak.upgrade().is_none());
}
