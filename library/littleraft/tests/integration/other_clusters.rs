//! Addresses and volumes that another cluster has used, and settings that contradict the data.

use std::fs;

use littleraft::error::StartError;
use littleraft::internal::JoinCause;
use littleraft::{Builder, Replica};
use littleraft_test_support::copy_dir;

use crate::common::hosts::{
    FIRST, Hosts, await_healthy, await_joining, await_voters, commands, remove, with_token,
};
use crate::common::{Journal, stop, test_config, wait};

/// Returns the members of a cluster that still lists host 3, whose replica has stopped.
fn cluster_without_third(hosts: &Hosts) -> [Replica<Journal>; 2] {
    let [first, second, third] = hosts.start_three();
    stop([third]);
    [first, second]
}

/// Starts a member of a new cluster that has the same ids, and shares only host 3.
fn start_new(hosts: &Hosts, id: u64) -> Replica<Journal> {
    let host = |id| 6 - id;
    let members = [1, 2, 3].map(|id| (id, hosts.address(host(id))));
    hosts.start(hosts.builder_on(host(id), id).members(members))
}

#[track_caller]
fn assert_refuses_to_start(builder: Builder<Journal>, reason: &str) {
    let error = builder.start(Journal::default).unwrap_err();
    assert!(matches!(&error, StartError::Config(text) if text.contains(reason)), "{error}");
}

#[test]
fn initial_member_ignores_an_unrelated_cluster_that_lists_its_address() {
    let hosts = Hosts::new();
    let _old = cluster_without_third(&hosts);
    hosts.wipe(3);
    let third = start_new(&hosts, 3);
    hosts.await_report(3, "ignoring cluster");
    let _others = [1, 2].map(|id| start_new(&hosts, id));
    assert!(commands(&third).is_empty());
}

#[test]
fn idle_replica_that_names_members_ignores_other_clusters() {
    let hosts = Hosts::new();
    let _old = cluster_without_third(&hosts);
    hosts.wipe(3);
    let third = hosts.start(hosts.idle(3).members([(4, hosts.address(4))]));
    hosts.await_report(3, "ignoring cluster");
    assert_eq!(third.status().cluster_id, None);
}

#[test]
fn member_file_of_an_unrelated_cluster_only_blocks_a_bootstrap() {
    let hosts = Hosts::new();
    let _old = cluster_without_third(&hosts);
    hosts.delete_data(3);
    let [_first, _second, third] = [1, 2, 3].map(|id| start_new(&hosts, id));
    hosts.await_report(3, "ignoring cluster");
    await_joining(
        &third,
        &JoinCause::FormerMembers(vec![1.into(), 2.into()], hosts.member_file(3)),
    );
    stop([third]);
    fs::remove_file(hosts.member_file(3)).unwrap();
    assert!(commands(&start_new(&hosts, 3)).is_empty());
}

#[test]
fn join_waits_for_its_cluster_despite_a_stale_member_file() {
    let hosts = Hosts::new();
    let _old = cluster_without_third(&hosts);
    hosts.delete_data(3);
    let third = hosts.start(hosts.joining(3, 4));
    hosts.await_report(3, "ignoring cluster");
    let _new = hosts.start(hosts.builder(4).members([(4, hosts.address(4))]));
    assert!(commands(&third).is_empty());
}

#[test]
fn wiped_joiner_follows_a_cluster_only_while_it_lists_the_configured_host() {
    let hosts = Hosts::new();
    let [first, second, _third] = hosts.start_three();
    let [fourth, fifth] = [4, 5].map(|id| hosts.start(hosts.joining(id, 1)));
    [&fourth, &fifth].into_iter().for_each(await_healthy);
    stop([first, fifth]);
    hosts.wipe(5);
    let fifth = hosts.start(hosts.joining(5, 1));
    await_healthy(&fifth);

    stop([fifth]);
    remove(&second, 1);
    hosts.wipe(5);
    let fifth = hosts.start(hosts.joining(5, 1));
    hosts.await_report(5, "start with `join`");
    stop([fifth]);
    await_healthy(&hosts.start(hosts.joining(5, 2)));
}

#[test]
fn cluster_with_the_same_settings_blocks_a_bootstrap_until_it_stops() {
    let hosts = Hosts::new();
    let initial = hosts.start_three();
    let fourth = hosts.start(hosts.joining(4, 1));
    await_healthy(&fourth);
    stop(initial);
    for host in 1..=3 {
        hosts.wipe(host);
    }

    let first = hosts.start(hosts.initial(1, 3));
    hosts.await_report(1, "same settings is running at host-4");
    let _others = [2, 3].map(|id| hosts.start(hosts.initial(id, 3)));
    hosts.await_report(3, "same settings is running at host-4");
    assert_eq!(first.status().cluster_id, None);
    stop([fourth]);
    assert!(commands(&first).is_empty());
}

#[test]
fn replica_refuses_to_start_with_another_cluster_id() {
    let hosts = Hosts::new();
    let [first, _second] = cluster_without_third(&hosts);
    let cluster_id = first.status().cluster_id.unwrap();
    let third = |id| hosts.initial(3, 3).config(test_config(|config| config.cluster_id = Some(id)));
    assert_refuses_to_start(third(!cluster_id), "update `cluster_id` after `recover`");
    hosts.corrupt_log(3);
    assert_refuses_to_start(third(!cluster_id), "update `cluster_id` after `recover`");
    await_healthy(&hosts.start(third(cluster_id)));
}

#[test]
fn copy_with_another_token_and_address_refuses_to_start() {
    let hosts = Hosts::new();
    let _production = cluster_without_third(&hosts);
    copy_dir(&hosts.volume(3), &hosts.volume(4));
    let staging = hosts.builder_on(4, 3).members([(3, hosts.address(4))]);
    assert_refuses_to_start(with_token(staging, "staging"), "another token");
}

#[test]
fn cluster_of_one_warns_about_settings_that_name_other_members() {
    let settings: [fn(&Hosts) -> Builder<Journal>; 2] =
        [|hosts| hosts.initial(1, 3), |hosts| hosts.joining(1, 2)];
    for real in settings {
        let hosts = Hosts::new();
        let trial = hosts.start(hosts.initial(1, 1));
        assert_eq!(wait(trial.propose(FIRST.into())), Ok(1));
        stop([trial]);
        assert!(!hosts.has_reported(1, "runs alone"));
        await_voters(&hosts.start(real(&hosts)));
        assert!(hosts.has_reported(1, "runs alone"));
    }
}
