//! New replicas that join a running cluster.

use std::net::TcpListener;

use littleraft::error::{JoinErrorKind, StartError, Unavailable};
use littleraft::internal::JoinCause;
use littleraft::membership::MemberChange;
use littleraft::{Builder, Replica};

use crate::common::hosts::{
    FIRST, Hosts, await_healthy, await_joining, await_status, await_voters, commands, with_token,
};
use crate::common::{Journal, stop, wait};

/// Returns the reason for which the leader permanently rejects a replica.
#[track_caller]
fn rejection(hosts: &Hosts, joiner: Builder<Journal>) -> JoinErrorKind {
    match hosts.try_start(joiner) {
        Err(StartError::NotAccepted(error)) => error.kind(),
        other => panic!("unexpected outcome: {other:?}"),
    }
}

/// Returns the new version of the membership.
fn add_learner(hosts: &Hosts, through: &Replica<Journal>, id: u64) -> u64 {
    let change = MemberChange::new().add_learner(id, hosts.address(id));
    wait(through.change_members(change)).unwrap().version
}

#[test]
fn replica_joins_through_any_member() {
    Hosts::on_each_transport(|hosts| {
        let [first, _second, _third] = hosts.start_three();
        let leader = await_status(&first, |status| status.leader.is_some()).leader;
        let follower = if leader == Some(1.into()) { 2 } else { 1 };
        let joiner = hosts.start(hosts.joining(4, follower));
        assert_eq!(wait(joiner.propose("next".into())), Ok(2));
        await_voters(&joiner);

        // Later starts send no join request.
        stop([joiner]);
        let joiner = hosts.start(hosts.joining(4, 5));
        assert_eq!(commands(&joiner), [FIRST, "next"]);
    });
}

#[test]
fn previously_added_member_can_join() {
    let hosts = Hosts::new();
    let first = hosts.start(hosts.initial(1, 1));
    let version = add_learner(&hosts, &first, 2);
    let joiner = hosts.start(hosts.joining(2, 1));
    assert!(commands(&joiner).is_empty());
    // One more change has recorded its data directory, and it remains a learner.
    let status = joiner.status();
    assert_eq!((status.membership.version, status.is_voter), (version + 1, false));
    assert!(status.stored_membership().members[1].directory_id.is_some());
}

#[test]
fn replica_joins_through_a_witness() {
    let hosts = Hosts::new();
    let first = hosts.start(hosts.initial(1, 1));
    assert_eq!(wait(first.propose(FIRST.into())), Ok(1));
    await_voters(&hosts.start_witness(hosts.joining(2, 1)));
    let third = hosts.start(hosts.joining(3, 2));
    await_healthy(&third);
    let members = third.status().membership.members.clone();
    let are_witnesses: Vec<_> = members.iter().map(|member| member.is_witness).collect();
    assert_eq!(are_witnesses, [false, true, false]);
}

#[test]
fn join_skips_a_dead_address_and_waits_for_a_late_one() {
    let hosts = Hosts::new();
    let addresses = [1, 5].map(|host| hosts.address(host).to_owned());
    let second = hosts.start(hosts.builder(2).join(&addresses));
    let started = second.started();
    let proposed = second.propose(FIRST.into());
    await_joining(&second, &JoinCause::NoReply(addresses.into()));
    assert!(!started.is_ready());

    let _first = hosts.start(hosts.initial(1, 1));
    wait(started).unwrap();
    assert_eq!(wait(proposed), Ok(1));
    await_healthy(&second);
}

#[test]
fn joiner_learns_the_id_that_is_listed_at_its_address() {
    let hosts = Hosts::new();
    let first = hosts.start(hosts.initial(1, 1));
    let change = MemberChange::new().add(7, hosts.address(2));
    wait(first.change_members(change.no_wait_for_promotion())).unwrap();
    let reason = rejection(&hosts, hosts.joining(2, 1));
    assert_eq!(reason, JoinErrorKind::OtherId(7.into()));

    // The data directory has no cluster yet, so it may change its replica id.
    let start = || hosts.start(hosts.builder_on(2, 7).join([hosts.address(1)]));
    let joiner = start();
    await_voters(&joiner);
    stop([joiner]);
    let error = hosts.try_start(hosts.joining(2, 1)).unwrap_err();
    assert!(
        matches!(&error, StartError::Config(text) if text.contains("belongs to replica")),
        "{error}"
    );
    assert_eq!(wait(start().propose("a".into())), Ok(1));
}

#[test]
fn join_requires_the_token_unless_the_member_was_added() {
    let hosts = Hosts::new();
    let first = hosts.start(with_token(hosts.initial(1, 1), "production"));
    let staging = |builder| with_token(builder, "staging");
    hosts.try_start(with_token(hosts.joining(2, 1), "production")).unwrap();
    add_learner(&hosts, &first, 3);
    let elsewhere = hosts.builder_on(5, 3).join([hosts.address(1)]);
    assert_eq!(rejection(&hosts, staging(elsewhere)), JoinErrorKind::OtherToken);
    hosts.try_start(staging(hosts.joining(3, 1))).unwrap();

    // The token of the contacted member does not matter.
    for contact in 1..=3 {
        let reason = rejection(&hosts, staging(hosts.joining(4, contact)));
        assert_eq!(reason, JoinErrorKind::OtherToken);
    }
    assert_eq!(first.status().membership.members.len(), 3);
    hosts.try_start(with_token(hosts.joining(4, 3), "production")).unwrap();
}

#[test]
fn stop_interrupts_a_join_and_rejects_queued_requests() {
    let hosts = Hosts::new();
    let second = hosts.start(hosts.joining(2, 1));
    let proposed = second.propose("a".into());
    let read = second.read(|_| ());
    assert_eq!(wait(second.stop()), Ok(()));
    assert_eq!(wait(proposed), Err(Unavailable::Stopped.into()));
    assert_eq!(wait(read), Err(Unavailable::Stopped.into()));
    let started = wait(second.started());
    assert!(matches!(started, Err(StartError::Stopped(_))), "{started:?}");
}

#[test]
fn start_reports_a_port_in_use_before_joining() {
    let hosts = Hosts::tcp();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let joiner = hosts.joining(2, 1).address(taken.local_addr().unwrap());
    let started = joiner.start(Journal::default);
    assert!(
        matches!(&started, Err(StartError::Io { context, .. }) if context.contains("transport")),
        "{started:?}"
    );
}
