//! With the default settings, a replica that diverges pauses, and a correct one never does.

mod differences;
mod log;
mod seeds;
mod ties;

use std::assert_matches;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs;
use std::time::{Duration, SystemTime};

use littleraft::error::{ProposeError, ReadError, Unavailable};
use littleraft::request::ProposeOptions;
use littleraft::status::State;
use littleraft::{Builder, Context, Replica, StateMachine};
use littleraft_testing::Work;
use serde::{Deserialize, Serialize};

use crate::common::hosts::{Hosts, await_status, await_voters, find_leader, make_leader, read};
use crate::common::{stop, test_config, time, until, wait};

const SECOND: Duration = Duration::from_secs(1);

/// The releases differ only in their type, except that [`WITH_DIGEST`] compares only the total.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop<const RELEASE: u8 = 0> {
    total: u64,
    stamp: Option<SystemTime>,
    tags: HashMap<u64, HashSet<String>>,
    ratio: f64,
    /// Makes this replica compute another total.
    #[serde(skip)]
    fee: u64,
    #[serde(skip)]
    has_copies: bool,
    #[serde(skip)]
    applied_locally: u64,
}

const WITH_DIGEST: u8 = 2;

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Deposit(u64),
    Stamp,
    Withdraw,
    /// Responds with the keys of all tags, in the order of the hash table.
    Tag(u64, String),
}

impl<const RELEASE: u8> StateMachine for Shop<RELEASE> {
    type Command = Command;
    type Response = Vec<u64>;

    fn apply(&mut self, command: Command, _: &Context) -> Vec<u64> {
        self.applied_locally += 1;
        match command {
            Command::Deposit(amount) => self.total += amount - self.fee,
            Command::Stamp => self.stamp = Some(unique_time()),
            Command::Withdraw => self.total = 0,
            Command::Tag(key, tag) => {
                self.ratio =
                    if self.applied_locally.is_multiple_of(2) { f64::NAN } else { -f64::NAN };
                self.tags.entry(key).or_default().insert(tag);
                return self.tags.keys().copied().collect();
            }
        }
        Vec::new()
    }

    fn digest(&self) -> Option<u64> {
        (RELEASE == WITH_DIGEST).then_some(self.total)
    }

    fn clone_for_snapshot(&self) -> Option<Self> {
        self.has_copies.then(|| self.clone())
    }

    fn restore(&mut self, snapshot: Self) {
        *self = Self { fee: self.fee, has_copies: self.has_copies, ..snapshot };
    }
}

/// Reads the system clock until it has advanced, because it may be coarse.
fn unique_time() -> SystemTime {
    let before = SystemTime::now();
    std::iter::repeat_with(SystemTime::now).find(|now| *now != before).unwrap()
}

fn start<const RELEASE: u8>(hosts: &Hosts, id: u64) -> Replica<Shop<RELEASE>> {
    start_with(hosts, hosts.initial(id, 3), Shop::default())
}

fn start_with<const RELEASE: u8>(
    hosts: &Hosts,
    builder: Builder<Shop<RELEASE>>,
    shop: Shop<RELEASE>,
) -> Replica<Shop<RELEASE>> {
    hosts.track(builder.start(move || shop.clone()).unwrap())
}

/// Starts three replicas, of which the first one leads and computes a wrong total.
fn start_with_wrong_leader(hosts: &Hosts, has_copies: bool) -> [Replica<Shop>; 3] {
    let replicas = [(1, 1), (2, 0), (3, 0)].map(|(id, fee)| {
        start_with(hosts, hosts.initial(id, 3), Shop { fee, has_copies, ..Shop::default() })
    });
    replicas.iter().for_each(await_voters);
    make_leader(&replicas[0]);
    replicas
}

fn start_outvoted(hosts: &Hosts) -> [Replica<Shop>; 3] {
    let replicas = start_with_wrong_leader(hosts, false);
    wait(replicas[0].propose(Command::Deposit(100))).unwrap();
    await_pause(&replicas[0]);
    replicas
}

fn is_paused<M: StateMachine>(replica: &Replica<M>) -> bool {
    replica.status().apply_error.is_some()
}

fn await_pause<M: StateMachine>(replica: &Replica<M>) -> String {
    await_status(replica, |status| status.apply_error.is_some()).apply_error.unwrap().to_string()
}

fn total<const RELEASE: u8>(replica: &Replica<Shop<RELEASE>>) -> u64 {
    read(replica, |shop| shop.total)
}

fn deposit<const RELEASE: u8>(replica: &Replica<Shop<RELEASE>>) {
    total(replica);
    wait(replica.propose(Command::Deposit(100))).unwrap();
}

#[track_caller]
fn assert_serves_nothing<const RELEASE: u8>(replica: &Replica<Shop<RELEASE>>) {
    let reads = [
        wait(replica.read_stale(|_| ())).map(drop),
        wait(replica.read(|_| ())),
        wait(replica.read_at_least(1, |_| ())),
        wait(replica.read_when(|_| Some(()))),
        wait(replica.take_snapshot()).map(drop),
        wait(replica.export_snapshot()).map(drop),
    ];
    for result in reads {
        assert!(
            matches!(result, Err(ReadError::Unavailable(Unavailable::Diverged(_)))),
            "{result:?}"
        );
    }
    let result = wait(replica.propose(Command::Deposit(100)));
    assert!(
        matches!(result, Err(ProposeError::Unavailable(Unavailable::Diverged(_)))),
        "{result:?}"
    );
}

#[test]
fn system_clock_leaves_only_the_leader_within_a_second() {
    let hosts = Hosts::new();
    let replicas = [1, 2, 3].map(|id| start::<0>(&hosts, id));
    let leader = find_leader(&replicas);
    time::sleep(60 * SECOND);
    wait(replicas[0].propose(Command::Stamp)).unwrap();
    time::sleep(SECOND + SECOND / 10);
    assert_eq!(replicas.each_ref().map(is_paused), [0, 1, 2].map(|at| at != leader));
    deposit(&replicas[leader]);
}

#[test]
fn outvoted_leader_resigns_and_serves_nothing() {
    for has_copies in [false, true] {
        let hosts = Hosts::new();
        let [wrong, second, third] = start_with_wrong_leader(&hosts, has_copies);
        let watch = wrong.read_when(|shop| (shop.total > 100).then_some(()));
        deposit(&wrong);
        await_pause(&wrong);
        await_status(&wrong, |status| status.leader.is_some() && status.state == State::Follower);
        assert_serves_nothing(&wrong);
        assert!(matches!(wait(watch), Err(ReadError::Unavailable(Unavailable::Diverged(_)))));
        assert_eq!([total(&second), total(&third)], [100; 2]);
    }
}

#[test]
fn commands_that_wait_when_the_replica_pauses_are_rejected() {
    let hosts = Hosts::new();
    let [wrong, second, _third] = start_with_wrong_leader(&hosts, false);
    make_leader(&second);
    hosts.hub().slow_down(1, Work::Apply, SECOND / 10);
    let options = || ProposeOptions::new().timeout(600 * SECOND);
    let mut burst: Vec<_> =
        (0..1000).map(|_| wrong.propose_with(Command::Deposit(100), options())).collect();
    await_pause(&wrong);
    let last = wait(burst.pop().unwrap());
    assert!(matches!(last, Err(ProposeError::Unavailable(Unavailable::Diverged(_)))), "{last:?}");
}

#[test]
fn error_names_the_entries_the_causes_and_the_remedies() {
    let hosts = Hosts::new();
    let [wrong, ..] = start_with_wrong_leader(&hosts, false);
    time::sleep(5 * SECOND);
    let first = wrong.status().last_matching_digest.unwrap() + 1;
    deposit(&wrong);
    let error = await_pause(&wrong);
    let last = wrong.status().digest_mismatch.unwrap().index;
    let entries = format!("state has diverged from replica 2 within entries {first} to {last}");
    for part in [&entries, "system clock", "aside", "`digest`"] {
        assert!(error.contains(part), "{error}");
    }
    assert!(hosts.has_reported(1, &error));
}

#[test]
fn paused_replica_completes_the_quorum_and_saves_no_snapshot() {
    let hosts = Hosts::new();
    let [wrong, second, third] = start_outvoted(&hosts);
    stop([third]);
    deposit(&second);
    time::sleep(60 * SECOND);
    assert_eq!((total(&second), wrong.status().applied), (200, second.status().applied));
    stop([wrong]);
    assert_eq!(hosts.snapshots(1), Vec::<std::path::PathBuf>::new());
}

#[test]
fn wiped_replica_never_receives_the_diverged_state() {
    let hosts = Hosts::new();
    let [wrong, second, third] = start_with_wrong_leader(&hosts, false);
    deposit(&wrong);
    wait(wrong.take_snapshot()).unwrap();
    await_pause(&wrong);
    stop([wrong, second, third]);
    hosts.wipe(3);
    let [_wrong, second, third] = [1, 2, 3].map(|id| start::<0>(&hosts, id));
    assert_eq!([total(&second), total(&third)], [100; 2]);
}

#[test]
fn pause_survives_a_restart_and_a_corrupt_record() {
    let hosts = Hosts::new();
    let [mut wrong, second, _third] = start_with_wrong_leader(&hosts, false);
    deposit(&wrong);
    wait(wrong.take_snapshot()).unwrap();
    await_pause(&wrong);
    for is_corrupt in [false, true] {
        stop([wrong]);
        if is_corrupt {
            fs::write(hosts.data(1).join("refuted"), "?").unwrap();
        }
        wrong = start(&hosts, 1);
        assert_serves_nothing(&wrong);
        deposit(&second);
        time::sleep(60 * SECOND);
        assert_serves_nothing(&wrong);
    }
}

#[test]
fn wipe_or_repair_ends_the_pause() {
    let delete_manifest =
        |hosts: &Hosts, id| fs::remove_file(hosts.data(id).join("manifest")).unwrap();
    for destroy in [Hosts::wipe, Hosts::delete_data, delete_manifest] {
        let hosts = Hosts::new();
        let [wrong, _second, _third] = start_outvoted(&hosts);
        stop([wrong]);
        destroy(&hosts, 1);
        let repaired = start::<0>(&hosts, 1);
        assert_eq!(total(&repaired), 100);
        await_voters(&repaired);
    }
}

/// Returns stopped hosts whose stamps differ, and the id of the one that was not paused.
fn stop_after_stamp(hosts: &Hosts) -> u64 {
    let replicas = [1, 2, 3].map(|id| start::<0>(hosts, id));
    let leader = &replicas[find_leader(&replicas)];
    wait(leader.propose(Command::Stamp)).unwrap();
    until("two replicas pause", || replicas.iter().filter(|one| is_paused(one)).count() == 2);
    let id = leader.id().0;
    stop(replicas);
    id
}

#[test]
fn digest_ends_the_pause_without_a_wipe() {
    let hosts = Hosts::new();
    stop_after_stamp(&hosts);
    let replicas = [1, 2, 3].map(|id| start::<WITH_DIGEST>(&hosts, id));
    deposit(&replicas[0]);
    time::sleep(60 * SECOND);
    assert_eq!(replicas.each_ref().map(total), [100; 3]);
}

#[test]
fn disabled_comparisons_end_the_pause_without_a_wipe() {
    let hosts = Hosts::new();
    stop_after_stamp(&hosts);
    let replicas = [1, 2, 3].map(|id| {
        let builder = hosts.initial(id, 3).config(test_config(|new| new.digest_interval = None));
        start_with(&hosts, builder, Shop::<0>::default())
    });
    deposit(&replicas[0]);
    time::sleep(60 * SECOND);
    assert_eq!(replicas.each_ref().map(total), [100; 3]);
}

/// Otherwise, the history of a paused replica could replace the one that clients have seen.
#[test]
fn new_release_does_not_serve_a_state_that_still_differs() {
    let hosts = Hosts::new();
    let survivor = stop_after_stamp(&hosts);
    let mut replicas = [1, 2, 3].map(|id| start::<1>(&hosts, id));
    deposit(&replicas[survivor as usize - 1]);
    time::sleep(60 * SECOND);
    for id in (1..=3).filter(|id| *id != survivor) {
        let replica = &mut replicas[id as usize - 1];
        assert_serves_nothing(replica);
        stop([replica.clone()]);
        hosts.delete_data(id);
        *replica = start(&hosts, id);
        await_voters(replica);
    }
    time::sleep(60 * SECOND);
    let stamps = replicas.iter().map(|replica| read(replica, |shop| shop.stamp));
    assert_eq!(stamps.collect::<BTreeSet<_>>().len(), 1);
}

#[test]
fn new_release_serves_once_its_state_agrees() {
    let hosts = Hosts::new();
    let [wrong, _second, _third] = start_outvoted(&hosts);
    stop([wrong]);
    // It has no snapshot, so it applies the deposit again without the fee.
    let corrected = start::<1>(&hosts, 1);
    assert_eq!(total(&corrected), 100);
    stop([corrected]);
    assert!(!is_paused(&start::<0>(&hosts, 1)));
}

#[test]
fn leader_wins_a_tie_after_a_wait_for_the_missing_replica() {
    let hosts = Hosts::new();
    let [leader, second, third] = start_with_wrong_leader(&hosts, false);
    stop([third]);
    deposit(&leader);
    await_status(&second, |status| status.digest_mismatch.is_some());
    time::sleep(4 * SECOND);
    assert!(!is_paused(&second));
    time::sleep(2 * SECOND);
    assert_eq!([is_paused(&leader), is_paused(&second)], [false, true]);
}

#[test]
fn wrong_leader_does_not_win_because_reports_are_slow() {
    for millis in [40, 70, 90, 110, 140] {
        let hosts = Hosts::new();
        let replicas = start_with_wrong_leader(&hosts, false);
        for id in [2, 3] {
            hosts.hub().delay_link(1, id, Duration::from_millis(millis));
            hosts.hub().delay_link(id, 1, Duration::from_millis(millis));
            hosts.hub().slow_down(id, Work::Apply, Duration::from_millis(20 * millis));
        }
        deposit(&replicas[0]);
        time::sleep(60 * SECOND);
        assert_eq!(replicas.each_ref().map(is_paused), [true, false, false], "{millis} ms");
    }
}

#[test]
fn requests_do_not_pile_up_while_the_leader_applies_slowly() {
    let hosts = Hosts::new();
    let replicas = [1, 2, 3].map(|id| start::<0>(&hosts, id));
    let leader = &replicas[find_leader(&replicas)];
    deposit(leader);
    hosts.hub().slow_down(leader.id().0, Work::Apply, 4 * SECOND);
    let before = leader.status().last_index;
    deposit(leader);
    // The command, and at most one request with its reports.
    assert!(leader.status().last_index <= before + 5, "{:?}", leader.status());
}

#[test]
fn follower_that_is_cut_off_during_the_comparison_finds_its_divergence() {
    let hosts = Hosts::new();
    let [wrong, second, _third] = start_with_wrong_leader(&hosts, false);
    make_leader(&second);
    time::sleep(60 * SECOND);
    deposit(&second);
    assert_eq!(total(&wrong), 99);
    hosts.hub().isolate(1);
    time::sleep(60 * SECOND);
    hosts.hub().heal();
    await_pause(&wrong);
}

#[test]
fn paused_replica_brings_a_lagging_one_up_to_date() {
    let hosts = Hosts::new();
    let [wrong, second, third] = start_with_wrong_leader(&hosts, false);
    make_leader(&second);
    stop([third]);
    for _ in 0..3 {
        wait(second.propose(Command::Tag(0, "saved".into()))).unwrap();
        time::sleep(10 * SECOND);
    }
    deposit(&second);
    await_pause(&wrong);
    stop([wrong, second]);
    let [_wrong, third] = [1, 3].map(|id| start::<0>(&hosts, id));
    assert_eq!(total(&third), 100);
}

#[test]
fn large_state_is_hashed_less_often_unless_it_has_a_cheap_copy() {
    let comparisons = |has_copies| {
        let hosts = Hosts::new();
        let replicas = [1, 2, 3].map(|id| {
            start_with(&hosts, hosts.initial(id, 3), Shop::<0> { has_copies, ..Shop::default() })
        });
        let leader = &replicas[find_leader(&replicas)];
        // A snapshot of this size is due after 32 s.
        wait(leader.propose(Command::Tag(0, "x".repeat(4 << 20)))).unwrap();
        wait(leader.propose(Command::Tag(1, "x".repeat(4 << 20)))).unwrap();
        wait(leader.take_snapshot()).unwrap();
        let mut indexes = BTreeSet::new();
        for _ in 0..30 {
            deposit(leader);
            time::sleep(SECOND);
            indexes.extend(leader.status().last_matching_digest);
        }
        indexes.len()
    };
    assert_eq!(comparisons(false), 1);
    assert!(comparisons(true) > 4);
}
