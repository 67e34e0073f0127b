//! Replicas that start before their cluster is known, and are then initialized or added.

use littleraft::Replica;
use littleraft::error::{MembersError, StartError, Unavailable};
use littleraft::internal::JoinCause;
use littleraft::membership::MemberChange;
use littleraft::request::ProposeOptions;
use littleraft_admin::offline::{Recovery, recover_cluster};
use littleraft_core::join::{JoinOutcome, JoinRejection};
use littleraft_core::message::Body;

use crate::common::filter::Filter;
use crate::common::hosts::{
    FIRST, Hosts, SHORT_TIMEOUT, await_healthy, await_joining, await_rejection, commands,
    with_short_timeout, with_token,
};
use crate::common::{Journal, await_joined, stop, wait};

/// Forms a cluster of three idle replicas, and waits until all have applied the first command.
fn initialized(hosts: &Hosts) -> [Replica<Journal>; 3] {
    let replicas = [1, 2, 3].map(|id| hosts.start(hosts.idle(id)));
    wait(replicas[0].initialize(hosts.members(3))).unwrap();
    assert_eq!(wait(replicas[0].propose(FIRST.into())), Ok(1));
    replicas.iter().for_each(await_healthy);
    replicas
}

#[test]
fn request_on_an_idle_replica_times_out_with_a_reason() {
    let hosts = Hosts::new();
    let replica = hosts.start(with_short_timeout(hosts.idle(1)));
    let proposed = wait(replica.propose("a".into()));
    let idle = || Unavailable::Joining(JoinCause::Idle.into());
    assert_eq!(proposed, Err(idle().into()));
    assert_eq!(wait(replica.read(|_| ())), Err(idle().into()));
    let change = MemberChange::new().remove(2).timeout(SHORT_TIMEOUT);
    assert_eq!(wait(replica.change_members(change)), Err(idle().into()));
    assert_eq!(wait(replica.transfer_leadership(None)), Err(Unavailable::NoLeader.into()));
    assert_eq!(replica.status().joining, Some(JoinCause::Idle.into()));
    assert_eq!(wait(replica.stop()), Ok(()));
}

#[test]
fn initialize_on_any_member_bootstraps_all() {
    Hosts::on_each_transport(|hosts| {
        let [first, second, third] = [1, 2, 3].map(|id| hosts.start(hosts.idle(id)));
        let proposed = second.propose(FIRST.into());
        wait(third.initialize(hosts.members(3))).unwrap();
        assert_eq!(wait(proposed), Ok(1));

        // The call has no effect on a member.
        await_healthy(&first);
        wait(first.initialize(hosts.members(1))).unwrap();
        assert_eq!(commands(&first), [FIRST]);
        assert_eq!(first.status().membership.members.len(), 3);
    });
}

#[test]
fn wrong_initial_members_can_be_corrected() {
    let hosts = Hosts::new();
    let [first, second] = [1, 2].map(|id| hosts.start(hosts.idle(id)));
    let error = wait(second.initialize(hosts.members(1))).unwrap_err();
    assert!(
        matches!(&error, StartError::Config(text) if text.contains("not among the members")),
        "{error}"
    );
    drop(second.initialize(hosts.members(3)));
    await_joining(&first, &JoinCause::MissingMembers(vec![3.into()]));
    wait(second.initialize(hosts.members(2))).unwrap();
    assert_eq!(second.status().membership.members.len(), 2);
}

/// The application calls `initialize` at every start, and its peers are unreachable at first.
#[test]
fn initialize_after_a_lost_volume_rejoins() {
    let hosts = Hosts::new();
    let [first, second, _third] = initialized(&hosts);
    stop([first]);
    hosts.wipe(1);

    hosts.hub().isolate(1);
    let first = hosts.start(hosts.idle(1));
    let initialized = first.initialize(hosts.members(3));
    let proposed = first.propose("next".into());
    await_joining(&first, &JoinCause::MissingMembers(vec![2.into(), 3.into()]));
    hosts.hub().heal();
    wait(initialized).unwrap();
    assert_eq!(wait(proposed), Ok(2));
    assert_eq!(commands(&second), [FIRST, "next"]);
}

/// The application generates its id at the first start, so it has a new one after a lost volume.
#[test]
fn initialize_with_a_new_id_starts_no_second_cluster() {
    let hosts = Hosts::new();
    let [first, second, _third] = initialized(&hosts);
    stop([first]);
    hosts.wipe(1);

    let fourth = hosts.start(hosts.builder_on(1, 4).idle(hosts.address(1)));
    let members = [(4, 1), (2, 2), (3, 3)].map(|(id, host)| (id, hosts.address(host)));
    let initialized = fourth.initialize(members);
    await_rejection(&fourth, &JoinRejection::AddressOf(1.into()));
    assert_eq!(fourth.status().cluster_id, None);

    // The remedy that the rejection names.
    wait(second.change_members(MemberChange::new().replace(1, 4, hosts.address(1)))).unwrap();
    wait(initialized).unwrap();
    assert_eq!(commands(&fourth), [FIRST]);
}

/// A setup command initializes the first replica and exits. The service starts later.
#[test]
fn stop_after_initialize_does_not_prevent_additions() {
    let hosts = Hosts::new();
    let start = |id| hosts.start(with_token(hosts.idle(id), "production"));
    let first = start(1);
    wait(first.initialize(hosts.members(1))).unwrap();
    stop([first]);

    let [first, second] = [1, 2].map(start);
    wait(first.change_members(MemberChange::new().add(2, hosts.address(2)))).unwrap();
    assert_eq!(wait(second.propose("a".into())), Ok(1));
}

/// Only the founder has entered the cluster when all replicas stop.
#[test]
fn stop_during_a_bootstrap_needs_no_second_initialize() {
    let hosts = Hosts::new();
    let accepts_nobody = |body: &Body| match body {
        Body::JoinReply(reply) => !matches!(reply.outcome, JoinOutcome::Accepted(_)),
        _ => true,
    };
    let founder = hosts.idle(1).cluster(Filter::new(hosts.hub().transport(1), accepts_nobody));
    let replicas = [founder, hosts.idle(2), hosts.idle(3)].map(|builder| hosts.start(builder));
    wait(replicas[0].initialize(hosts.members(3))).unwrap();
    assert_eq!(replicas[1].status().cluster_id, None);
    stop(replicas);

    let replicas = [1, 2, 3].map(|id| hosts.start(hosts.idle(id)));
    assert_eq!(wait(replicas[2].propose(FIRST.into())), Ok(1));
    replicas.iter().for_each(await_healthy);
}

/// The replica's member file still describes the cluster from before the recovery.
#[test]
fn emptied_idle_replica_is_added_after_a_recovery() {
    let hosts = Hosts::new();
    stop(initialized(&hosts));
    recover_cluster(hosts.data(1), &Recovery::accept_data_loss()).unwrap();
    hosts.delete_data(2);
    let [first, second] = [1, 2].map(|id| hosts.start(hosts.idle(id)));
    await_rejection(&second, &JoinRejection::NotListed);
    wait(first.change_members(MemberChange::new().add(2, hosts.address(2)))).unwrap();
    await_healthy(&second);
}

#[test]
fn rejected_invitation_is_explained_on_both_sides() {
    let hosts = Hosts::new();
    let first = hosts.start(with_token(hosts.initial(1, 1), "production"));
    let second = hosts.start(with_token(hosts.idle(2), "staging"));
    wait(first.change_members(MemberChange::new().add_learner(2, hosts.address(2)))).unwrap();

    let reason = "the cluster has a different token";
    hosts.await_report(1, &format!("cannot admit replica 2 at host-2: {reason}"));
    hosts.await_report(2, &format!("replica 1 has not admitted this replica: {reason}"));
    await_rejection(&second, &JoinRejection::Token);
    let options = ProposeOptions::new().timeout(SHORT_TIMEOUT);
    let error = wait(second.propose_with("a".into(), options)).unwrap_err();
    assert!(error.to_string().contains(reason), "{error}");

    // The replica can still start a cluster of its own.
    wait(second.initialize([(2, hosts.address(2))])).unwrap();
    assert_eq!(wait(second.propose("b".into())), Ok(1));
    assert_ne!(second.status().cluster_id, first.status().cluster_id);
}

#[test]
fn idle_replica_is_added_with_metadata_and_another_spelling_of_its_address() {
    let hosts = Hosts::tcp();
    let [first, second] = [hosts.initial(1, 1), hosts.idle(2)].map(|builder| hosts.start(builder));
    let change = MemberChange::new()
        .add(2, hosts.address(2).replace("127.0.0.1", "localhost"))
        .set_metadata(2, "https://two");
    wait(first.change_members(change)).unwrap();
    assert_eq!(wait(second.propose("a".into())), Ok(1));
    assert_eq!(second.status().membership.members[1].metadata, "https://two");

    let change = MemberChange::new().set_metadata(2, "x".repeat(5_000));
    let error = wait(first.change_members(change)).unwrap_err();
    assert!(matches!(&error, MembersError::Invalid(text) if text.contains("too large")), "{error}");
}

/// The cluster's log starts after an import, so each added replica receives a snapshot.
#[test]
fn first_command_of_an_added_replica_has_a_known_outcome() {
    let hosts = Hosts::new();
    let first = hosts.start_store(hosts.initial(1, 1).import());
    for id in 2..=5 {
        let added = hosts.start_store(hosts.idle(id).import());
        let change = MemberChange::new().add_learner(id, hosts.address(id));
        wait(first.change_members(change)).unwrap();
        await_joined(&added);
        assert_eq!(wait(added.propose(1)), Ok(id - 1));
    }
}
