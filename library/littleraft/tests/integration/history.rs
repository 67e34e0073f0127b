//! A release that changes `apply` must not change the effect of earlier commands.

use std::sync::mpsc;
use std::time::Duration;

use littleraft::status::Event;
use littleraft::{Builder, Context, Replica, StateMachine};
use serde::{Deserialize, Serialize};

use crate::common::hosts::{Hosts, await_status, await_voters, make_leader, read};
use crate::common::store::Store;
use crate::common::{stop, time, wait};

const SECOND: Duration = Duration::from_secs(1);

/// A release that charges `FEE` for each deposit.
#[derive(Default, Serialize, Deserialize)]
struct Account<const FEE: u64> {
    balance: u64,
    padding: String,
}

impl<const FEE: u64> StateMachine for Account<FEE> {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, amount: u64, _: &Context) {
        self.balance += amount - FEE;
    }
}

fn start<const FEE: u64>(hosts: &Hosts, id: u64) -> Replica<Account<FEE>> {
    hosts.track(hosts.initial(id, 3).start(Account::default).unwrap())
}

fn balance<const FEE: u64>(replica: &Replica<Account<FEE>>) -> u64 {
    read(replica, |account| account.balance)
}

/// Starts three replicas of the release without a fee, which all have a balance of 1,000.
fn start_with_deposits(hosts: &Hosts) -> [Replica<Account<0>>; 3] {
    let replicas = [1, 2, 3].map(|id| start(hosts, id));
    for _ in 0..10 {
        wait(replicas[0].propose(100)).unwrap();
    }
    assert_eq!(replicas.each_ref().map(balance), [1000; 3]);
    replicas
}

#[test]
fn graceful_stop_keeps_the_effect_of_all_commands() {
    let hosts = Hosts::new();
    stop(start_with_deposits(&hosts));
    let replicas = [1, 2, 3].map(|id| start::<1>(&hosts, id));
    assert_eq!(replicas.each_ref().map(balance), [1000; 3]);
}

#[test]
fn crash_keeps_the_effect_of_commands_that_are_seconds_old() {
    let hosts = Hosts::new();
    let _crashed = start_with_deposits(&hosts);
    time::sleep(6 * SECOND);
    (1..=3).for_each(|id| hosts.hub().crash(id));
    let replicas = [1, 2, 3].map(|id| start::<1>(&hosts, id));
    assert_eq!(replicas.each_ref().map(balance), [1000; 3]);
}

#[test]
fn new_member_does_not_apply_the_commands_of_an_earlier_release() {
    let hosts = Hosts::new();
    stop(start_with_deposits(&hosts));
    let _replicas = [1, 2, 3].map(|id| start::<1>(&hosts, id));
    let new = hosts.track(hosts.joining(4, 1).start(Account::<1>::default).unwrap());
    assert_eq!(balance(&new), 1000);
}

#[test]
fn lagging_member_does_not_apply_the_commands_of_an_earlier_release() {
    let hosts = Hosts::new();
    let [one, two, three] = start_with_deposits(&hosts);
    make_leader(&one);
    stop([three]);
    wait(one.propose(100)).unwrap();
    assert_eq!(balance(&two), 1100);
    stop([one, two]);
    let replicas = [1, 2, 3].map(|id| start::<1>(&hosts, id));
    assert_eq!(replicas.each_ref().map(balance), [1100; 3]);
}

/// Restarts two replicas with the release that charges `FEE`, and returns how many snapshots the
/// third receives, which has missed a command.
fn snapshots_for_a_lag<const FEE: u64>(hosts: &Hosts, restarts: usize) -> usize {
    let [one, two, three] = start_with_deposits(hosts);
    make_leader(&one);
    stop([three]);
    wait(one.propose(100)).unwrap();
    assert_eq!(balance(&two), 1100);
    stop([one, two]);
    for _ in 1..restarts {
        let replicas = [1, 2].map(|id| start::<FEE>(hosts, id));
        wait(replicas[0].propose(FEE)).unwrap();
        assert_eq!(replicas.each_ref().map(balance), [1100; 2]);
        stop(replicas);
    }
    let _one = start::<FEE>(hosts, 1);
    let (sender, snapshots) = mpsc::channel();
    let builder = hosts.initial(3, 3).observer(move |event| {
        if matches!(event, Event::SnapshotReceived { .. }) {
            sender.send(()).unwrap();
        }
    });
    assert_eq!(balance(&hosts.track(builder.start(Account::<FEE>::default).unwrap())), 1100);
    snapshots.try_iter().count()
}

#[test]
fn restart_of_the_same_release_sends_entries_instead_of_a_snapshot() {
    assert_eq!(snapshots_for_a_lag::<0>(&Hosts::new(), 1), 0);
}

#[test]
fn entries_of_an_earlier_release_are_still_withheld_after_another_restart() {
    assert_eq!(snapshots_for_a_lag::<1>(&Hosts::new(), 2), 1);
}

#[test]
fn new_member_receives_a_durable_state_from_a_restarted_leader() {
    let hosts = Hosts::new();
    let start = |id| hosts.start_store(hosts.initial(id, 3));
    let replicas = [1, 2, 3].map(start);
    wait(replicas[0].propose(100)).unwrap();
    replicas.iter().for_each(await_voters);
    stop(replicas);
    let _replicas = [1, 2, 3].map(start);

    let (sender, snapshots) = mpsc::channel();
    let builder: Builder<Store> = hosts.joining(4, 1).observer(move |event| {
        if matches!(event, Event::SnapshotReceived { .. }) {
            sender.send(()).unwrap();
        }
    });
    assert_eq!(read(&hosts.start_store(builder), |store| store.current.total), 100);
    assert_eq!(snapshots.try_iter().count(), 1);
}

#[test]
fn snapshots_after_changes_keep_the_log_for_a_lagging_member() {
    let hosts = Hosts::new();
    let replicas = start_with_deposits(&hosts);
    for _ in 0..5 {
        wait(replicas[0].propose(100)).unwrap();
        time::sleep(6 * SECOND);
    }
    assert_eq!((hosts.snapshots(1).len(), replicas[0].status().first_index), (2, 1));
}

#[test]
fn unchanged_state_is_not_saved_again() {
    let hosts = Hosts::new();
    let replicas = start_with_deposits(&hosts);
    time::sleep(6 * SECOND);
    let saved = hosts.snapshots(1);
    assert_eq!(saved.len(), 1);
    make_leader(&replicas[1]);
    make_leader(&replicas[2]);
    time::sleep(60 * SECOND);
    stop(replicas);
    assert_eq!(hosts.snapshots(1), saved);
}

/// At that rate, a replica writes less than 1 GiB a day.
#[test]
fn larger_state_is_saved_less_often() {
    let hosts = Hosts::new();
    let large = || Account::<0> { balance: 0, padding: "x".repeat(256 << 10) };
    let replica = hosts.track(hosts.initial(1, 1).start(large).unwrap());
    await_status(&replica, |status| status.applied > 0);
    wait(replica.take_snapshot()).unwrap();
    let first = hosts.snapshots(1);
    wait(replica.propose(100)).unwrap();
    time::sleep(31 * SECOND);
    assert_eq!(hosts.snapshots(1), first);
    time::sleep(2 * SECOND);
    assert_eq!(hosts.snapshots(1).len(), 2);
}

#[test]
fn replicas_save_a_change_at_different_times() {
    let hosts = Hosts::new();
    let _replicas = start_with_deposits(&hosts);
    let mut counts = Vec::new();
    for _ in 0..60 {
        counts.push((1..=3).filter(|id| !hosts.snapshots(*id).is_empty()).count());
        time::sleep(SECOND / 10);
    }
    counts.dedup();
    assert_eq!(counts, [0, 1, 2, 3]);
}
