//! Members that have lost their data directory or their log, and take their place again.

use std::fs;

use littleraft::config::Timing;
use littleraft::disk::MemoryDisk;
use littleraft::error::StartError;
use littleraft::internal::FatalCause;
use littleraft::membership::MemberChange;
use littleraft_core::join::JoinRejection;
use littleraft_test_support::copy_dir;

use crate::common::hosts::{
    FIRST, Hosts, await_healthy, await_rejection, await_stop, await_voters, commands, compact,
    make_leader, propose, read, remove, with_token,
};
use crate::common::store::{Mode, total};
use crate::common::{
    Journal, Journals, TIMEOUT, await_joined, start_failure, stop, test_config, timing, until_some,
    wait,
};

#[test]
fn wiped_member_rejoins_and_votes() {
    Hosts::on_each_transport(|hosts| {
        let [first, second, third] = hosts.start_three();
        let old_directory = third.status().stored_membership().members[2].directory_id;
        stop([third]);
        hosts.wipe(3);
        let third = hosts.start(hosts.initial(3, 3));
        await_healthy(&third);
        let status = third.status();
        assert_eq!(status.membership.members.len(), 3);
        assert_ne!(status.stored_membership().members[2].directory_id, old_directory);
        assert!(status.repair.unwrap().cause.contains("was empty"));
        await_voters(&second);
        assert!(!(1..=3).any(|host| hosts.has_reported(host, "still responds")));
        stop([first]);
        propose(&third, "without the first member");
    });
}

/// Like the program in the README, the test starts all members and proposes immediately.
#[test]
fn first_proposal_of_a_wiped_member_succeeds() {
    for needs_snapshot in [false, true] {
        let hosts = Hosts::new();
        let replicas = hosts.start_three();
        if needs_snapshot {
            replicas[1..].iter().for_each(compact);
        }
        let count = commands(&replicas[0]).len();
        // After a graceful stop, the others would send a snapshot in any case.
        stop([replicas[0].clone()]);
        (2..=3).for_each(|id| hosts.hub().crash(id));
        hosts.delete_data(1);

        let [first, _second, _third] = [1, 2, 3].map(|id| hosts.start(hosts.initial(id, 3)));
        assert_eq!(wait(first.propose("next".into())), Ok(count + 1));
        assert_eq!(read(&first, |journal| journal.restored > 0), needs_snapshot);
    }
}

#[test]
fn wiped_member_rejoins_with_a_custom_disk_and_without_self_healing() {
    let mut cluster = Journals::new(3);
    assert_eq!(wait(cluster.at(1).propose(FIRST.into())), Ok(1));
    cluster.kill(3);
    cluster.disks[2] = MemoryDisk::new();
    cluster.start_with(3, Journal::default(), |builder| {
        builder.config(test_config(|config| config.self_healing = false))
    });
    await_healthy(cluster.at(3));
}

#[test]
fn wiped_member_is_repaired_by_a_leader_that_it_does_not_list() {
    let hosts = Hosts::new();
    let [_first, _second, third] = hosts.start_three();
    make_leader(&hosts.start(hosts.joining(4, 1)));
    stop([third]);
    hosts.wipe(3);
    await_healthy(&hosts.start(hosts.initial(3, 3)));
}

#[test]
fn wiped_member_reports_that_it_waits_for_a_leader() {
    let hosts = Hosts::new();
    stop(hosts.start_three());
    hosts.delete_data(3);
    let [_first, third] = [1, 3].map(|id| hosts.start(hosts.initial(id, 3)));
    await_rejection(&third, &JoinRejection::NoLeader);
    let _second = hosts.start(hosts.initial(2, 3));
    await_healthy(&third);
}

#[test]
fn empty_replica_takes_a_place_only_at_the_recorded_address() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.start_three();
    stop([third]);
    let elsewhere = hosts.start(hosts.builder_on(4, 3).members(hosts.members(3)));
    await_rejection(&elsewhere, &JoinRejection::OtherAddress(hosts.address(3).into()));
    wait(first.change_members(MemberChange::new().set_address(3, hosts.address(4)))).unwrap();
    await_healthy(&elsewhere);
}

#[test]
fn wiped_member_rejoins_only_with_the_token_or_without_any() {
    let hosts = Hosts::new();
    let [_first, _second, third] =
        hosts.start_three_with(|builder| with_token(builder, "production"));
    stop([third]);
    hosts.wipe(3);
    let third = hosts.start(hosts.initial(3, 3));
    await_rejection(&third, &JoinRejection::Token);
    stop([third]);
    let error = hosts.try_start(with_token(hosts.joining(3, 1), "staging")).unwrap_err();
    assert!(matches!(error, StartError::NotAccepted(_)), "{error}");
    await_healthy(&hosts.start(hosts.joining(3, 1)));
}

/// The member has moved, and an empty replica with the same id starts at its recorded address.
#[test]
fn running_member_is_not_replaced() {
    let hosts = Hosts::new();
    let [_first, second, third] = hosts.start_three();
    stop([third]);
    let third = hosts.start(hosts.initial(3, 3).address(hosts.address(4)));
    // The reason must come from the leader, even if that is not the first member.
    make_leader(&second);
    // The running member must be in contact with the leader, and must not count as silent.
    let long_election = Timing { election: 2 * TIMEOUT, ..timing() };
    until_some("the long timeout", || wait(third.set_timing(long_election)).ok());
    let before = third.status().stored_membership().members.clone();
    let empty = hosts.start(hosts.initial(3, 3).data_dir(hosts.data(5)));
    await_rejection(&empty, &JoinRejection::StillActive);
    assert_eq!(third.status().stored_membership().members, before);
}

#[test]
fn replaced_volume_that_returns_stops() {
    let hosts = Hosts::new();
    let [first, second, third] = hosts.start_three();
    stop([third]);
    fs::rename(hosts.volume(3), hosts.volume(4)).unwrap();
    let third = hosts.start(hosts.initial(3, 3));
    await_healthy(&third);
    [&first, &second].into_iter().for_each(await_healthy);
    stop([third]);

    let returned = hosts.start(hosts.initial(3, 3).data_dir(hosts.data(4)));
    assert_eq!(await_stop(&returned), FatalCause::Replaced.into());
    stop([returned]);
    hosts.assert_data_is_kept(4);
    await_healthy(&hosts.start(hosts.initial(3, 3)));
}

#[test]
fn removed_member_does_not_add_itself_after_a_wipe() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.start_three();
    stop([third]);
    remove(&first, 3);
    hosts.wipe(3);
    await_rejection(&hosts.start(hosts.initial(3, 3)), &JoinRejection::NotListed);
    assert_eq!(first.status().membership.members.len(), 2);
}

#[test]
fn state_without_its_log_is_replaced_only_with_self_healing() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.start_three_stores(|builder| builder);
    stop([third]);
    hosts.delete_log(3);
    let manual = hosts.initial(3, 3).config(test_config(|config| config.self_healing = false));
    let error = hosts.try_start_store(manual, Mode::PerCommand).unwrap_err();
    assert!(matches!(error, StartError::StateWithoutLog), "{error}");

    assert_eq!(wait(first.propose(1)), Ok(101));
    let third = hosts.start_store(hosts.initial(3, 3));
    await_voters(&third);
    assert_eq!(total(&third), 101);
    assert!(third.status().repair.unwrap().cause.contains("lost its log"));
}

/// Runs a cluster of one on the first host, and returns after its store has a total of 1.
fn run_alone(hosts: &Hosts) {
    let replica = hosts.start_store(hosts.initial(1, 1));
    assert_eq!(wait(replica.propose(1)), Ok(1));
    stop([replica]);
}

#[test]
fn state_of_another_cluster_cannot_join() {
    let hosts = Hosts::new();
    run_alone(&hosts);
    hosts.delete_log(1);
    let second = hosts.start_store(hosts.builder(2).members([(2, hosts.address(2))]));
    await_joined(&second);
    let first = hosts.start_store(hosts.joining(1, 2));
    await_rejection(&first, &JoinRejection::OtherCluster);
    assert_eq!(second.status().membership.members.len(), 1);
    assert_eq!(hosts.open_store(1, Mode::PerCommand).current.total, 1);
}

/// Both clusters have the same settings, and the same positions in their logs.
#[test]
fn state_does_not_start_with_the_log_of_another_cluster() {
    let hosts = Hosts::new();
    run_alone(&hosts);
    fs::rename(hosts.volume(1), hosts.volume(2)).unwrap();
    run_alone(&hosts);
    copy_dir(&hosts.state(2), &hosts.state(1));
    let started = hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand);
    assert!(matches!(start_failure(&started), FatalCause::ForeignState), "{started:?}");
}
