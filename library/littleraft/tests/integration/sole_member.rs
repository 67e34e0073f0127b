//! A member that is alone, and restarts with another address and another token.

use std::time::Duration;

use littleraft::error::StartError;
use littleraft::internal::{FatalCause, JoinCause};
use littleraft::membership::MemberChange;
use littleraft::{Builder, Replica};
use littleraft_core::join::JoinRejection;
use littleraft_test_support::copy_dir;

use crate::common::hosts::{
    FIRST, Hosts, await_healthy, await_joining, await_rejection, await_stop, commands, propose,
    remove, with_token,
};
use crate::common::{Journal, stop, test_config, time, wait};

/// The host to which the first member moves.
const NEW_HOST: u64 = 4;
const NEW_TOKEN: &str = "production";

/// Bootstraps a cluster of one on host 1, without a token.
fn start_alone(hosts: &Hosts) -> Replica<Journal> {
    let first = hosts.start(hosts.initial(1, 1));
    assert_eq!(wait(first.propose(FIRST.into())), Ok(1));
    first
}

/// Returns the new settings of replica `id`, which has the volume of host 1.
fn moved(hosts: &Hosts, id: u64) -> Builder<Journal> {
    let builder = hosts.builder_on(NEW_HOST, id).members([(id, hosts.address(NEW_HOST))]);
    builder.data_dir(hosts.data(1)).config(test_config(|config| {
        config.token = NEW_TOKEN.into();
        config.allow_growth_from_one = true;
    }))
}

fn start_others(hosts: &Hosts) -> [Replica<Journal>; 2] {
    [2, 3].map(|id| hosts.start(with_token(hosts.joining(id, NEW_HOST), NEW_TOKEN)))
}

/// Moves a cluster of one, grows it to three members, and stops it.
fn move_grow_and_stop(hosts: &Hosts) {
    stop([start_alone(hosts)]);
    // Their requests arrive from the start, and must never be compared with the old token.
    let others = start_others(hosts);
    let first = hosts.start(moved(hosts, 1));
    // The second round includes any member that was added during the first one.
    for _ in 0..2 {
        others.iter().chain([&first]).for_each(await_healthy);
    }
    assert_eq!(first.status().membership.members[0].address, hosts.address(NEW_HOST));
    stop(others.into_iter().chain([first]));
}

#[track_caller]
fn assert_refuses_to_start(hosts: &Hosts, builder: Builder<Journal>) {
    let error = hosts.try_start(builder).unwrap_err();
    assert!(error.to_string().contains("another token"), "{error}");
}

#[test]
fn moved_member_grows_restarts_and_replaces_its_disk() {
    let hosts = Hosts::remote();
    move_grow_and_stop(&hosts);
    let _others = start_others(&hosts);
    let first = hosts.start(moved(&hosts, 1));
    await_healthy(&first);
    stop([first]);
    hosts.wipe(1);
    await_healthy(&hosts.start(moved(&hosts, 1)));
}

/// An application may derive the id from the address, as the etcd-compatible server does.
#[test]
fn copy_with_a_new_token_is_a_separate_cluster() {
    let hosts = Hosts::new();
    stop([start_alone(&hosts)]);
    copy_dir(&hosts.volume(1), &hosts.volume(5));
    let first = hosts.start(hosts.initial(1, 1));
    let others = [2, 3].map(|id| hosts.start(hosts.joining(id, 1)));
    others.iter().for_each(await_healthy);
    stop([first]);
    propose(&others[0], "private");

    let copy = hosts.start(with_token(hosts.initial(1, 1).data_dir(hosts.data(5)), "staging"));
    time::sleep(Duration::from_secs(10));
    assert_eq!(commands(&copy), [FIRST]);
    assert_ne!(copy.status().cluster_id, others[0].status().cluster_id);
    others.iter().for_each(|other| propose(other, "still running"));
}

#[test]
fn new_token_with_the_old_cluster_id_changes_nothing() {
    let hosts = Hosts::new();
    let first = start_alone(&hosts);
    let cluster_id = first.status().cluster_id;
    stop([first]);
    let config = test_config(|config| {
        config.token = NEW_TOKEN.into();
        config.cluster_id = cluster_id;
    });
    let error = hosts.try_start(hosts.initial(1, 1).config(config)).unwrap_err();
    assert!(matches!(error, StartError::Config(_)), "{error}");
    let first = hosts.start(hosts.initial(1, 1));
    assert_eq!(commands(&first), [FIRST]);
    assert_eq!(first.status().cluster_id, cluster_id);
}

#[test]
fn wiped_member_with_another_id_does_not_bootstrap_again() {
    let hosts = Hosts::remote();
    move_grow_and_stop(&hosts);
    hosts.wipe(1);
    let _others = start_others(&hosts);
    await_rejection(&hosts.start(moved(&hosts, 9)), &JoinRejection::AddressOf(1.into()));
}

#[test]
fn duplicate_with_the_new_settings_stops() {
    for id in [1, 9] {
        let hosts = Hosts::new();
        move_grow_and_stop(&hosts);
        hosts.wipe(1);
        let duplicate = hosts.start(moved(&hosts, id));
        assert_eq!(wait(duplicate.propose("duplicate".into())), Ok(1));
        let _others = start_others(&hosts);
        let reason = await_stop(&duplicate);
        assert!(
            matches!(reason.fatal_cause(), Some(FatalCause::ClusterConflict { .. })),
            "{reason}"
        );
    }
}

#[test]
fn member_file_has_the_new_settings() {
    let hosts = Hosts::new();
    move_grow_and_stop(&hosts);
    hosts.delete_data(1);
    let first = hosts.start(moved(&hosts, 1));
    let former = JoinCause::FormerMembers(vec![2.into(), 3.into()], hosts.member_file(1));
    await_joining(&first, &former);
    let _others = start_others(&hosts);
    await_healthy(&first);
}

#[test]
fn interrupted_start_is_harmless() {
    let hosts = Hosts::new();
    stop([start_alone(&hosts)]);
    stop([hosts.start(moved(&hosts, 1))]);
    let first = hosts.start(hosts.initial(1, 1));
    assert_eq!(commands(&first), [FIRST]);
    await_healthy(&hosts.start(hosts.joining(2, 1)));
    assert_eq!(first.status().membership.members[0].address, hosts.address(1));
}

#[test]
fn only_the_latest_membership_decides_whether_a_member_is_alone() {
    let hosts = Hosts::new();
    let first = start_alone(&hosts);
    wait(first.take_snapshot()).unwrap();
    wait(first.change_members(MemberChange::new().add_learner(2, hosts.address(2)))).unwrap();
    stop([first]);
    assert_refuses_to_start(&hosts, moved(&hosts, 1));

    let first = hosts.start(hosts.initial(1, 1));
    wait(first.take_snapshot()).unwrap();
    remove(&first, 2);
    stop([first]);
    assert_eq!(commands(&hosts.start(moved(&hosts, 1))), [FIRST]);
}

#[test]
fn member_whose_settings_name_peers_is_not_alone() {
    let hosts = Hosts::new();
    stop([start_alone(&hosts)]);
    let members = [(1, hosts.address(NEW_HOST)), (2, hosts.address(2))];
    assert_refuses_to_start(&hosts, moved(&hosts, 1).members(members));
    assert_refuses_to_start(&hosts, moved(&hosts, 1).join([hosts.address(2)]));
}

#[test]
fn restart_with_unchanged_settings_keeps_a_changed_address() {
    let hosts = Hosts::new();
    let first = start_alone(&hosts);
    wait(first.change_members(MemberChange::new().set_address(1, hosts.address(5)))).unwrap();
    stop([first]);
    let first = hosts.start(hosts.initial(1, 1));
    propose(&first, "after the restart");
    assert_eq!(first.status().membership.members[0].address, hosts.address(5));
}

#[test]
fn return_to_the_initial_token_is_recorded() {
    let hosts = Hosts::new();
    let start = |token| hosts.start(with_token(hosts.initial(1, 1), token));
    let first = start("initial");
    wait(first.change_members(MemberChange::new().set_address(1, hosts.address(5)))).unwrap();
    stop([first]);
    let first = start(NEW_TOKEN);
    propose(&first, FIRST);
    stop([first]);
    let _first = start("initial");
    hosts.try_start(with_token(hosts.joining(2, 1), "initial")).unwrap();
}

fn with_wildcard(hosts: &Hosts) -> Builder<Journal> {
    let config = test_config(|config| config.allow_growth_from_one = true);
    hosts
        .builder(1)
        .config(config)
        .address("0.0.0.0:1")
        .members([(1, "0.0.0.0:1")])
        .listen(hosts.address(1))
}

#[test]
fn duplicate_with_a_wildcard_address_stops() {
    let hosts = Hosts::tcp();
    let first = hosts.start(with_wildcard(&hosts));
    propose(&first, FIRST);
    wait(first.change_members(MemberChange::new().set_address(1, hosts.address(1)))).unwrap();
    let start_others = || [2, 3].map(|id| hosts.start(hosts.joining(id, 1)));
    let others = start_others();
    for _ in 0..2 {
        others.iter().chain([&first]).for_each(await_healthy);
    }
    stop(others.into_iter().chain([first]));
    hosts.wipe(1);
    let duplicate = hosts.start(with_wildcard(&hosts));
    propose(&duplicate, "duplicate");
    let _others = start_others();
    let reason = await_stop(&duplicate);
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::ClusterConflict { .. })), "{reason}");
}

#[test]
fn wildcard_address_is_accepted_until_a_member_is_added() {
    let hosts = Hosts::tcp();
    let first = hosts.start(with_wildcard(&hosts));
    propose(&first, FIRST);
    let change = MemberChange::new().add_learner(2, hosts.address(2));
    let error = wait(first.change_members(change)).unwrap_err();
    assert!(error.to_string().contains("wildcard"), "{error}");
    let error = hosts.try_start(hosts.joining(2, 1)).unwrap_err();
    assert!(matches!(error, StartError::NotAccepted(_)), "{error}");
    assert!(error.to_string().contains("wildcard"), "{error}");

    // The member uses its recorded address, even if its settings still have the wildcard.
    wait(first.change_members(MemberChange::new().set_address(1, hosts.address(1)))).unwrap();
    stop([first]);
    let first = hosts.start(with_wildcard(&hosts));
    await_healthy(&hosts.start(hosts.joining(3, 1)));
    assert!(first.status().moved.is_empty());
}

#[test]
fn joining_replica_needs_a_reachable_address() {
    let hosts = Hosts::tcp();
    let error = hosts.try_start(hosts.joining(2, 1).address("[0::0]:1")).unwrap_err();
    assert!(error.to_string().contains("invalid address"), "{error}");
}
