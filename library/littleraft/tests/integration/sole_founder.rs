//! Clusters that have grown from one initial member, which has nobody to consult after a disk loss.

use littleraft::Replica;
use littleraft::internal::{FatalCause, JoinCause};
use littleraft::membership::MemberChange;

use crate::common::hosts::{
    FIRST, Hosts, await_healthy, await_joining, await_stop, await_voters, commands, remove,
};
use crate::common::{Journal, stop, stop_failure, test_config, until_some, wait};

/// Grows a cluster from one member to three, and stops it.
fn grow_and_stop(hosts: &Hosts) {
    let config = test_config(|config| config.allow_growth_from_one = true);
    let first = hosts.start(hosts.initial(1, 1).config(config));
    assert_eq!(wait(first.propose(FIRST.into())), Ok(1));
    let others = start_others(hosts);
    // The second round includes any member that was added during the first one.
    for _ in 0..2 {
        others.iter().chain([&first]).for_each(await_healthy);
    }
    until_some("the member file lists both others", || {
        let file = littleraft::internal::Repairer::new(hosts.data(1)).member_file();
        (file.unwrap()?.members.voters().count() == 3).then_some(())
    });
    stop(others.into_iter().chain([first]));
}

fn start_others(hosts: &Hosts) -> [Replica<Journal>; 2] {
    [2, 3].map(|id| hosts.start(hosts.joining(id, 1)))
}

#[test]
fn sole_founder_admits_nobody_over_a_network_until_its_settings_change() {
    let hosts = Hosts::remote();
    let first = hosts.start(hosts.initial(1, 1));
    await_voters(&first);
    let change = MemberChange::new().add_learner(2, hosts.address(2));
    let added = wait(first.change_members(change)).unwrap_err().to_string();
    let joined = hosts.try_start(hosts.joining(2, 1)).unwrap_err().to_string();
    for error in [added, joined] {
        assert!(
            ["full list", "`join`", "`idle`"].iter().all(|part| error.contains(part)),
            "{error}"
        );
    }
    stop([first]);
    let first = hosts.start(hosts.initial(1, 3));
    await_voters(&hosts.start(hosts.joining(2, 1)));

    stop([first]);
    let _first = hosts.start(hosts.initial(1, 1));
    hosts.await_report(1, "the cluster has grown");
}

#[test]
fn wiped_sole_initial_member_does_not_bootstrap_again() {
    let hosts = Hosts::new();
    grow_and_stop(&hosts);
    hosts.delete_data(1);
    let first = hosts.start(hosts.initial(1, 1));
    let former = JoinCause::FormerMembers(vec![2.into(), 3.into()], hosts.member_file(1));
    await_joining(&first, &former);
    let [_second, third] = start_others(&hosts);
    await_healthy(&first);

    // A member that joined later also rejoins with its original settings.
    stop([third]);
    hosts.delete_data(3);
    await_healthy(&hosts.start(hosts.joining(3, 1)));
}

#[test]
fn wiped_first_member_stops_its_duplicate_cluster() {
    let hosts = Hosts::new();
    grow_and_stop(&hosts);
    hosts.wipe(1);
    let duplicate = hosts.start(hosts.initial(1, 1));
    assert_eq!(wait(duplicate.propose("duplicate".into())), Ok(1));

    let [second, _third] = start_others(&hosts);
    await_stop(&duplicate);
    let stopped = wait(duplicate.stop());
    assert!(matches!(stop_failure(&stopped), FatalCause::ClusterConflict { .. }), "{stopped:?}");
    assert_eq!(commands(&second), [FIRST]);
    let error = hosts.try_start(hosts.initial(1, 1)).unwrap_err();
    assert!(
        matches!(error.fatal_cause(), Some(FatalCause::Blocked { reason, .. }) if matches!(**reason, FatalCause::ClusterConflict { .. })),
        "{error}"
    );
    hosts.assert_data_is_kept(1);

    // The remedy that the error names.
    hosts.wipe(1);
    await_healthy(&hosts.start(hosts.joining(1, 2)));
}

#[test]
fn first_member_of_a_grown_duplicate_stops() {
    let hosts = Hosts::new();
    grow_and_stop(&hosts);
    hosts.wipe(1);
    let duplicate = hosts.start(hosts.initial(1, 1));
    await_voters(&hosts.start(hosts.joining(4, 1)));

    let original = start_others(&hosts);
    let reason = await_stop(&duplicate);
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::ClusterConflict { .. })), "{reason}");
    assert_eq!(original.each_ref().map(commands), [[FIRST]; 2]);
}

#[test]
fn wiped_first_member_waits_for_pings_and_rejoins() {
    let hosts = Hosts::remote();
    grow_and_stop(&hosts);
    hosts.wipe(1);
    let _others = start_others(&hosts);
    let first = hosts.start(hosts.initial(1, 1));
    assert_eq!(wait(first.propose("next".into())), Ok(2));
}

#[test]
fn duplicate_stops_if_its_first_member_is_added_again() {
    let hosts = Hosts::new();
    grow_and_stop(&hosts);
    hosts.wipe(1);
    let [second, _third] = start_others(&hosts);
    remove(&second, 1);
    let change = MemberChange::new().add(1, hosts.address(1));
    wait(second.change_members(change.no_wait_for_promotion())).unwrap();
    // At its plain name, it bootstraps without waiting for a ping.
    let duplicate = hosts.start(hosts.initial(1, 1));
    let reason = await_stop(&duplicate);
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::ClusterConflict { .. })), "{reason}");
}

#[test]
fn import_waits_until_the_old_members_have_stopped() {
    let hosts = Hosts::remote();
    grow_and_stop(&hosts);
    hosts.wipe(1);
    let old = start_others(&hosts);
    assert_eq!(commands(&old[0]), [FIRST]);
    let backup = || Journal { commands: vec!["backup".into()], ..Journal::default() };
    let first = hosts.track(hosts.initial(1, 1).import().start(backup).unwrap());
    hosts.await_report(1, "same settings is running");
    assert_eq!(old[0].status().stored_membership().members[0].replacement, None);
    stop(old);
    assert_eq!(commands(&first), ["backup"]);
}
