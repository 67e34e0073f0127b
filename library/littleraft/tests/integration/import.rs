//! Existing data, which either becomes the initial state of a new cluster or is rejected.

use std::fs;
use std::path::Path;
use std::time::Duration;

use littleraft::error::StartError;
use littleraft::internal::{FatalCause, JoinCause};
use littleraft::membership::MemberChange;
use littleraft::{Builder, Replica};
use littleraft_core::join::JoinRejection;
use littleraft_test_support::copy_dir;

use crate::common::hosts::{
    Hosts, await_rejection, await_status, await_voters, commands, join_cause, with_token,
};
use crate::common::store::{Mode, Store, total};
use crate::common::{
    Journal, TIMEOUT, await_joined, start_failure, stop, test_config, time, until_some, wait,
};

/// Bootstraps a cluster of three, with an imported total of 100.
fn imported(hosts: &Hosts) -> [Replica<Store>; 3] {
    hosts.fill_store(1);
    let replicas = [1, 2, 3].map(|id| hosts.start_store(hosts.initial(id, 3).import()));
    assert_eq!(replicas.each_ref().map(total), [100; 3]);
    replicas
}

#[track_caller]
fn assert_existing_state(hosts: &Hosts, builder: Builder<Store>, mode: Mode) {
    let started = hosts.try_start_store(builder, mode);
    assert!(matches!(start_failure(&started), FatalCause::ExistingState), "{started:?}");
}

#[test]
fn existing_data_is_rejected_unless_it_is_imported() {
    for mode in [Mode::PerCommand, Mode::Buffered] {
        let hosts = Hosts::new();
        let start =
            |builder: Builder<Store>| hosts.try_start_store(builder.import(), mode).unwrap();
        for host in [1, 3] {
            hosts.fill_store(host);
        }
        assert_existing_state(&hosts, hosts.initial(1, 1), mode);

        let first = start(hosts.initial(1, 1));
        assert_eq!(wait(first.propose(1)), Ok(101));
        stop([first]);
        let replicas = [hosts.initial(1, 1), hosts.joining(2, 1)].map(start);
        assert_eq!(replicas.each_ref().map(total), [101; 2]);
        assert_existing_state(&hosts, hosts.joining(3, 1).import(), mode);
    }
}

#[test]
fn founder_imports_for_all_initial_members() {
    let hosts = Hosts::new();
    hosts.fill_store(2);
    assert_existing_state(&hosts, hosts.initial(2, 3).import(), Mode::PerCommand);
    hosts.wipe(2);

    let [first, second, third] = imported(&hosts);
    stop([first]);
    assert_eq!(wait(second.propose(1)), Ok(101));
    assert_eq!(total(&third), 101);
}

#[test]
fn state_in_memory_is_imported_once() {
    let hosts = Hosts::new();
    let start = |id, command: &'static str| {
        let filled = move || Journal { commands: vec![command.into()], ..Journal::default() };
        hosts.track(hosts.initial(id, 2).import().start(filled).unwrap())
    };
    let replicas = [start(1, "old"), start(2, "ignored")];
    assert_eq!(wait(replicas[1].propose("new".into())), Ok(2));
    stop(replicas);
    let replicas = [1, 2].map(|id| start(id, "other"));
    assert_eq!(replicas.each_ref().map(commands), [["old", "new"]; 2]);
}

/// The service is started once to see that it runs, and the database is copied in afterward.
#[test]
fn data_that_appears_after_an_idle_start_is_rejected() {
    for mode in [Mode::PerCommand, Mode::Buffered] {
        let hosts = Hosts::new();
        stop([hosts.start_store(hosts.idle(1))]);
        hosts.fill_store(1);
        assert_existing_state(&hosts, hosts.idle(1), mode);
    }
}

/// The trial start has bootstrapped a cluster, whose log does not account for the data.
#[test]
fn import_after_a_trial_start_is_rejected_instead_of_ignored() {
    let hosts = Hosts::new();
    let mode = Mode::Buffered;
    let trial = hosts.try_start_store(hosts.initial(1, 1), mode).unwrap();
    assert_eq!(total(&trial), 0);
    stop([trial]);
    hosts.fill_store(1);
    assert_existing_state(&hosts, hosts.initial(1, 1).import(), mode);

    hosts.delete_log(1);
    let first = hosts.try_start_store(hosts.initial(1, 1).import(), mode).unwrap();
    assert_eq!(total(&first), 100);
}

#[test]
fn interrupted_import_is_rejected_until_it_is_repeated() {
    for has_committed in [false, true] {
        let hosts = Hosts::new();
        hosts.fill_store(1);
        let open = move |dir: &Path| {
            let mut store = Store::open(dir, Mode::PerCommand)?;
            store.crashes = !has_committed;
            store.fails_to_sync = true;
            Ok(store)
        };
        let first = hosts.idle(1).import().start_durable(open).unwrap();
        wait(first.initialize(hosts.members(1))).unwrap_err();
        stop([first]);

        match hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand) {
            Err(error)
                if !has_committed && error.fatal_cause() == Some(&FatalCause::ExistingState) => {}
            Err(StartError::StateWithoutLog) if has_committed => {}
            other => panic!("unexpected outcome: {other:?}"),
        }
        let replicas = [1, 2].map(|id| hosts.start_store(hosts.idle(id).import()));
        wait(replicas[0].initialize(hosts.members(2))).unwrap();
        assert_eq!(replicas.each_ref().map(total), [100; 2]);
    }
}

/// A test instance runs on a copy of the first member's database, while that member is down.
#[test]
fn import_of_a_backup_starts_a_separate_cluster() {
    let hosts = Hosts::new();
    let production = |builder: Builder<Store>| with_token(builder.import(), "production");
    let [first, second, _third] = hosts.start_three_stores(production);
    stop([first]);
    copy_dir(&hosts.state(1), &hosts.state(4));

    let staging = hosts.builder_on(4, 1).idle(hosts.address(4)).import();
    let staging = hosts.start_store(with_token(staging, "staging"));
    wait(staging.initialize([(1, hosts.address(4))])).unwrap();
    assert_eq!(wait(staging.propose(5)), Ok(105));
    assert_ne!(staging.status().cluster_id, second.status().cluster_id);
    let first = hosts.start_store(production(hosts.initial(1, 3)));
    assert_eq!([&first, &second].map(total), [100; 2]);
}

#[test]
fn copy_of_a_state_does_not_take_the_place_of_a_member() {
    let hosts = Hosts::new();
    let [first, second, _third] =
        hosts.start_three_stores(|builder| with_token(builder, "production"));
    stop([first]);
    copy_dir(&hosts.state(1), &hosts.state(4));
    let before = second.status().stored_membership().members.clone();
    for (token, reason) in [
        ("staging", JoinRejection::Token),
        ("production", JoinRejection::OtherAddress(hosts.address(1).into())),
    ] {
        let copy = hosts.builder_on(4, 1).members(hosts.members(3)).import();
        let copy = hosts.start_store(with_token(copy, token));
        await_rejection(&copy, &reason);
        stop([copy]);
    }
    assert_eq!(total(&second), 100);
    assert_eq!(second.status().stored_membership().members, before);
}

#[test]
fn wiped_importer_without_a_member_file_rejoins() {
    let hosts = Hosts::new();
    let [first, _second, _third] = imported(&hosts);
    stop([first]);
    hosts.wipe(1);
    assert_eq!(total(&hosts.start_store(hosts.initial(1, 3).import())), 100);
}

#[test]
fn diverged_importer_rejoins_after_it_is_wiped() {
    let hosts = Hosts::new();
    stop(imported(&hosts));
    let mut store = hosts.open_store(1, Mode::PerCommand);
    store.current.total = 7;
    store.write().unwrap();

    let [first, second, third] = [1, 2, 3].map(|id| {
        let config = test_config(|config| {
            config.digest_interval = Some(Duration::from_millis(100));
            config.stop_on_divergence = true;
        });
        hosts.start_store(hosts.initial(id, 3).config(config))
    });
    // Each command starts a new comparison, which cancels an incomplete one, so they must be rare.
    let reason = until_some("the stop", || {
        drop(second.propose(0));
        let stopped = first.status_when(|status| status.stopped.is_some());
        time::timeout(TIMEOUT / 6, stopped)?.unwrap().stopped
    });
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::Diverged { .. })), "{reason}");
    assert_eq!([&second, &third].map(total), [100; 2]);
    stop([first]);
    hosts.delete_data(1);
    assert_eq!(total(&hosts.start_store(hosts.initial(1, 3))), 100);
}

#[test]
fn sole_member_without_its_log_needs_an_import() {
    let hosts = Hosts::new();
    let first = hosts.start_store(hosts.initial(1, 1));
    assert_eq!(wait(first.propose(1)), Ok(1));
    stop([first]);
    hosts.delete_log(1);
    let error = hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand).unwrap_err();
    assert!(matches!(error, StartError::StateWithoutLog), "{error}");

    let first = hosts.start_store(hosts.initial(1, 1).import());
    assert_eq!(wait(first.propose(10)), Ok(11));
    assert_eq!(total(&hosts.start_store(hosts.joining(2, 1))), 11);
}

/// One full replica has lost its volume, and the other one its log.
#[test]
fn witness_cluster_is_recovered_from_the_only_state() {
    let hosts = Hosts::new();
    let witnesses = || test_config(|config| config.witnesses = vec![3.into()]);
    let full = |id| hosts.start_store(hosts.initial(id, 3).config(witnesses()));
    let witness = hosts.start_witness(hosts.initial(3, 3).config(witnesses()));
    let replicas = [1, 2].map(full);
    assert_eq!(wait(replicas[0].propose(1)), Ok(1));
    await_joined(&witness);
    stop(replicas);
    hosts.delete_log(1);
    hosts.wipe(2);

    // The witness still has the old cluster, so the member file blocks the import.
    let start_first = || hosts.start_store(hosts.initial(1, 1).import());
    let first = start_first();
    await_status(&first, |status| matches!(join_cause(status), Some(JoinCause::FormerMembers(..))));
    stop([first]);
    fs::remove_file(hosts.member_file(1)).unwrap();
    let first = start_first();
    let second = hosts.start_store(hosts.idle(2));
    wait(first.change_members(MemberChange::new().add(2, hosts.address(2)))).unwrap();
    await_voters(&second);
    assert_eq!(total(&second), 1);
}
