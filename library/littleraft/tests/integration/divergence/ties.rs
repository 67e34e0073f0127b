//! A replica that loses a tie may have the correct state, so each comparison judges it again.

use std::fs;

use littleraft::internal::FatalCause;

use super::*;
use crate::common::hosts::await_stop;

const REPAIR: &str = "move its data directory aside";
const ACCEPT: &str = "delete the file `refuted`";

fn pause_error<const RELEASE: u8>(replica: &Replica<Shop<RELEASE>>) -> String {
    replica.status().apply_error.expect("replica should be paused").to_string()
}

/// Returns the wrong leader, and the correct replica that has lost to it while the third was down.
fn lose_tie(hosts: &Hosts, [wrong, second, third]: [Replica<Shop>; 3]) -> [Replica<Shop>; 2] {
    stop([third]);
    deposit(&wrong);
    let error = await_pause(&second);
    assert!(!error.contains(REPAIR) && !hosts.has_reported(2, REPAIR), "{error}");
    [wrong, second]
}

#[test]
fn correct_replicas_win_once_the_absent_one_returns() {
    let hosts = Hosts::new();
    let [wrong, second] = lose_tie(&hosts, start_with_wrong_leader(&hosts, false));
    deposit(&wrong);
    time::sleep(60 * SECOND);
    let third = start::<0>(&hosts, 3);
    assert!(await_pause(&wrong).contains(REPAIR));
    assert_eq!([total(&second), total(&third)], [200; 2]);
}

#[test]
fn stop_on_divergence_waits_for_the_majority() {
    let hosts = Hosts::new();
    let start = |id| {
        let config = test_config(|config| config.stop_on_divergence = true);
        let shop = Shop { fee: u64::from(id == 1), ..Shop::default() };
        start_with(&hosts, hosts.initial(id, 3).config(config), shop)
    };
    let replicas = [1, 2, 3].map(start);
    replicas.iter().for_each(await_voters);
    make_leader(&replicas[0]);
    let [wrong, second] = lose_tie(&hosts, replicas);
    let third = start(3);
    assert_matches!(await_stop(&wrong).fatal_cause(), Some(FatalCause::Diverged { .. }));
    assert_eq!([total(&second), total(&third)], [100; 2]);
}

#[test]
fn paused_majority_resumes_without_the_winner() {
    let hosts = Hosts::new();
    let [wrong, second] = lose_tie(&hosts, start_with_wrong_leader(&hosts, false));
    stop([second]);
    let third = start::<0>(&hosts, 3);
    await_pause(&third);
    stop([wrong]);
    let second = start::<0>(&hosts, 2);
    assert_eq!([total(&second), total(&third)], [100; 2]);
}

#[test]
fn paused_replica_resumes_once_its_state_agrees() {
    let hosts = Hosts::new();
    let [wrong, second, _third] = start_outvoted(&hosts);
    total(&second);
    wait(second.propose(Command::Withdraw)).unwrap();
    assert_eq!(total(&wrong), 0);
    stop([wrong]);
    assert!(!is_paused(&start::<0>(&hosts, 1)));
}

#[test]
fn repair_is_not_advised_while_the_majority_is_incomplete() {
    let hosts = Hosts::new();
    let [wrong, second, third] = start_outvoted(&hosts);
    stop([third]);
    deposit(&second);
    time::sleep(60 * SECOND);
    assert!(!pause_error(&wrong).contains(REPAIR));
    let _third = start::<0>(&hosts, 3);
    until("a repair is advised", || pause_error(&wrong).contains(REPAIR));
}

#[test]
fn error_names_the_step_that_ends_the_wait_for_a_lost_winner() {
    let hosts = Hosts::new();
    let winner = stop_after_stamp(&hosts);
    let ids = [winner % 3 + 1, (winner + 1) % 3 + 1];
    let [chosen, other] = ids.map(|id| start::<1>(&hosts, id));
    time::sleep(60 * SECOND);
    for error in [&chosen, &other].map(pause_error) {
        assert!(error.contains(ACCEPT) && !error.contains(REPAIR), "{error}");
    }
    stop([chosen]);
    fs::remove_file(hosts.data(ids[0]).join("refuted")).unwrap();
    let chosen = start::<1>(&hosts, ids[0]);
    deposit(&chosen);

    hosts.wipe(winner);
    await_voters(&start::<1>(&hosts, winner));
    deposit(&chosen);
    until("a repair is advised", || pause_error(&other).contains(REPAIR));
}

#[test]
fn report_of_another_function_decides_nothing() {
    let hosts = Hosts::new();
    let [_wrong, second] = lose_tie(&hosts, start_with_wrong_leader(&hosts, false));
    let _third = start::<WITH_DIGEST>(&hosts, 3);
    time::sleep(20 * SECOND);
    assert!(!pause_error(&second).contains(REPAIR));
}

/// The witness leads, and starts no comparison that could change the advice.
#[test]
fn last_copy_beside_a_witness_names_the_step_that_ends_its_pause() {
    let hosts = Hosts::new();
    let config = || test_config(|config| config.witnesses = vec![3.into()]);
    let [first, second] = [1, 2].map(|id| {
        let shop = Shop::<0> { fee: id - 1, ..Shop::default() };
        start_with(&hosts, hosts.initial(id, 3).config(config()), shop)
    });
    let _witness = hosts.start_witness(hosts.initial(3, 3).config(config()));
    total(&second);
    make_leader(&first);
    deposit(&first);
    await_pause(&second);
    stop([first]);
    time::sleep(20 * SECOND);
    assert!(pause_error(&second).contains(ACCEPT));
}

#[test]
fn replica_that_catches_up_is_judged_by_the_last_comparison() {
    let hosts = Hosts::new();
    let [wrong, second, _third] = start_with_wrong_leader(&hosts, true);
    deposit(&wrong);
    await_pause(&wrong);
    time::sleep(20 * SECOND);
    hosts.hub().isolate(1);
    deposit(&second);
    time::sleep(30 * SECOND);
    wait(second.propose(Command::Withdraw)).unwrap();
    time::sleep(30 * SECOND);
    hosts.hub().heal();
    assert_eq!(total(&wrong), 0);
}

#[test]
fn new_leader_does_not_decide_a_tie_for_its_predecessor() {
    let hosts = Hosts::new();
    let [wrong, second, third] = start_with_wrong_leader(&hosts, false);
    stop([third]);
    deposit(&wrong);
    await_status(&second, |status| status.digest_mismatch.is_some());
    make_leader(&second);
    await_pause(&wrong);
    assert!(!hosts.has_reported(2, "is paused"));
}
