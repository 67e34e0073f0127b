//! Under steady writes, a distant member always lacks the latest entries, but must get its vote.
//! Many messages must be in flight to keep up with those writes.

use std::time::Duration;

use littleraft::Replica;
use littleraft::membership::MemberChange;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::common::hosts::{Hosts, await_status, await_voters, commands};
use crate::common::time;
use crate::common::{Journal, stop, test_config, wait};

const ROUND_TRIP: Duration = Duration::from_millis(250);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

fn join_with_delay(hosts: &Hosts, id: u64) -> Replica<Journal> {
    let builder = hosts.joining(id, 1);
    hosts.hub().delay(id, ROUND_TRIP / 2);
    hosts.start(builder)
}

/// Proposes commands until the returned value is dropped.
fn write_steadily(replica: &Replica<Journal>) -> JoinSet<()> {
    let replica = replica.clone();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        loop {
            sleep(WRITE_INTERVAL).await;
            drop(replica.propose("steady".into()));
        }
    });
    tasks
}

fn change(replica: &Replica<Journal>, change: MemberChange) {
    wait(replica.change_members(change)).unwrap();
}

#[test]
fn distant_member_regains_its_vote_after_a_wipe() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.start_three();
    let _writes = write_steadily(&first);
    stop([third]);
    hosts.wipe(3);
    await_voters(&join_with_delay(&hosts, 3));
}

#[test]
fn distant_learner_is_promoted_and_leads_with_a_priority() {
    let hosts = Hosts::new();
    let [first, _second, _third] = hosts.start_three();
    let _writes = write_steadily(&first);
    change(&first, MemberChange::new().add_learner(4, hosts.address(4)));
    let fourth = join_with_delay(&hosts, 4);
    assert!(!commands(&fourth).is_empty());
    change(&first, MemberChange::new().promote(4));
    change(&first, MemberChange::new().set_priority(4, 1));
    await_status(&fourth, |status| status.leader == Some(4.into()));
}

#[test]
fn distant_member_replaces_a_full_replica_next_to_a_witness() {
    let hosts = Hosts::new();
    let config = || test_config(|config| config.witnesses = vec![3.into()]);
    let _witness = hosts.start_witness(hosts.initial(3, 3).config(config()));
    let [first, _second] = [1, 2].map(|id| hosts.start(hosts.initial(id, 3).config(config())));
    let _writes = write_steadily(&first);
    let replace = MemberChange::new().replace(2, 4, hosts.address(4));
    change(&first, replace.no_wait_for_promotion());
    await_voters(&join_with_delay(&hosts, 4));
}

#[test]
fn write_takes_one_round_trip_on_a_busy_long_link() {
    let hosts = Hosts::new();
    let replicas = hosts.start_three();
    (1..=3).for_each(|id| hosts.hub().delay(id, ROUND_TRIP / 2));
    let _writes = write_steadily(&replicas[0]);
    // The leader has to measure the round trip first.
    time::sleep(8 * ROUND_TRIP);
    let leader = &replicas[replicas[0].status().leader.unwrap().0 as usize - 1];
    for pause in 0..10 {
        time::sleep(pause * WRITE_INTERVAL);
        let start = time::now();
        wait(leader.propose("timed".into())).unwrap();
        let latency = time::now() - start;
        assert!(latency < ROUND_TRIP + 3 * WRITE_INTERVAL, "{latency:?}");
    }
}
