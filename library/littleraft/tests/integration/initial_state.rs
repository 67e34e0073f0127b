//! The initial state is stored in the log, so the factory matters only at the bootstrap.

use std::io;
use std::time::Duration;

use littleraft::config::Timing;
use littleraft::error::StartError;
use littleraft::{Builder, Replica};
use littleraft_admin::offline::internal::Cause;
use littleraft_admin::offline::{Recovery, recover_cluster};
use littleraft_core::message::Body;

use crate::common::filter::Filter;
use crate::common::hosts::{Hosts, await_status, await_voters, commands};
use crate::common::{Journal, await_joined, short_timing, stop, test_config, timing, wait};

fn factory(first: &str) -> impl FnMut() -> Journal + Send + use<> {
    let commands = vec![first.to_owned()];
    move || Journal { commands: commands.clone(), ..Journal::default() }
}

fn start(hosts: &Hosts, builder: Builder<Journal>, first: &str) -> Replica<Journal> {
    hosts.track(builder.start(factory(first)).unwrap())
}

#[test]
fn members_with_different_factories_have_one_state() {
    let hosts = Hosts::new();
    let initial = [1, 2, 3].map(|id| start(&hosts, hosts.initial(id, 3), &id.to_string()));
    let expected = commands(&initial[0]);
    assert_eq!(expected.len(), 1);
    let later = start(&hosts, hosts.joining(4, 1), "later");
    for replica in initial.iter().chain([&later]) {
        assert_eq!(commands(replica), expected);
    }
}

/// A factory that returns a handle to a shared state would otherwise see the log applied twice.
#[test]
fn repair_discards_what_the_factory_returns() {
    let hosts = Hosts::new();
    let _others = [1, 2].map(|id| hosts.start(hosts.initial(id, 3)));
    let mut states = vec![factory("once")(), Journal::default()];
    let replica = hosts.initial(3, 3).start(move || states.pop().unwrap());
    let replica = hosts.track(replica.unwrap());
    wait(replica.propose("once".into())).unwrap();
    replica.report_corruption(|_| Err(io::ErrorKind::InvalidData.into()));
    await_status(&replica, |status| status.repair.is_some());
    await_voters(&replica);
    assert_eq!(commands(&replica), ["once"]);
}

/// Bootstraps a cluster of three, and stops it before its first election.
fn bootstrap_only(hosts: &Hosts) {
    let is_joining = |body: &Body| matches!(body, Body::Join(_) | Body::JoinReply(_));
    let without_elections = [1, 2, 3].map(|id| {
        let transport = Filter::new(hosts.hub().transport(id), is_joining);
        start(hosts, hosts.initial(id, 3).cluster(transport), "original")
    });
    without_elections.iter().for_each(await_joined);
    assert_eq!(without_elections[0].status().last_index, 0);
    stop(without_elections);
}

#[test]
fn survivor_without_the_initial_state_is_not_recovered() {
    let hosts = Hosts::new();
    bootstrap_only(&hosts);
    let error = recover_cluster(hosts.data(2), &Recovery::accept_data_loss()).unwrap_err();
    assert!(matches!(error.offline_cause(), Cause::NoReplica { .. }), "{error}");
}

#[test]
fn witness_is_never_the_first_leader() {
    let hosts = Hosts::new();
    let config = test_config(|config| config.witnesses = vec![3.into()]);
    // The witness times out long before the others.
    let slow = Timing { election: Duration::from_secs(2), ..timing() };
    let witness = hosts.initial(3, 3).config(config.clone()).timing(short_timing());
    let _witness = hosts.start_witness(witness);
    let full = [1, 2].map(|id| {
        let builder = hosts.initial(id, 3).config(config.clone()).timing(slow);
        start(&hosts, builder, &id.to_string())
    });
    assert_eq!(commands(&full[0]), commands(&full[1]));
}

#[test]
fn cluster_survives_losing_its_founder_before_the_first_entry() {
    let hosts = Hosts::new();
    bootstrap_only(&hosts);
    hosts.wipe(1);

    let others = [2, 3].map(|id| start(&hosts, hosts.initial(id, 3), "original"));
    wait(others[0].propose("next".into())).unwrap();
    let founder = start(&hosts, hosts.initial(1, 3), "changed");
    assert_eq!(commands(&founder), ["original", "next"]);
}

#[test]
fn state_that_exceeds_the_limit_can_still_be_imported() {
    let hosts = Hosts::new();
    let large = "x".repeat(9 << 20);
    match hosts.initial(1, 1).start(factory(&large)) {
        Err(StartError::Config(text)) => assert!(text.contains("`Builder::import`"), "{text}"),
        other => panic!("{other:?}"),
    }
    let _founder = start(&hosts, hosts.initial(1, 1).import(), &large);
    let later = start(&hosts, hosts.joining(2, 1), &large.replace('x', "y"));
    assert!(commands(&later) == [large]);
}
