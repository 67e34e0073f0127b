//! Address books that exchange pings over a network without delay.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft_core::message::Ping;
use littleraft_core::{Instant, Member, MemberId, Role};

use super::{AddressBook, INTERVAL_MIN, NON_MEMBERS_MAX};

const TIMEOUT: Duration = Duration::from_millis(400);
const MEMBERS: [(u64, &str); 3] = [(1, "a"), (2, "b"), (3, "c")];

/// The running replicas, by the address at which they listen.
#[derive(Default)]
struct Network {
    books: BTreeMap<String, AddressBook>,
    now: Instant,
}

fn member_id(id: u64) -> MemberId {
    MemberId::new(id, id)
}

fn members(members: &[(u64, &str)]) -> Vec<Member> {
    let member =
        |(id, at): &(u64, &str)| Member { directory_id: Some(*id), ..Member::voter(*id, *at) };
    members.iter().map(member).collect()
}

impl Network {
    fn with(replicas: &[(u64, &str)]) -> Self {
        let mut network = Self::default();
        for (id, address) in replicas {
            network.start(*id, address, &MEMBERS);
        }
        network.run();
        network
    }

    fn start(&mut self, id: u64, address: &str, known: &[(u64, &str)]) {
        let mut book = AddressBook::new(member_id(id));
        book.advertised = Some(address.into());
        book.set_members(self.now, &members(known));
        self.books.insert(address.into(), book);
    }

    fn book(&mut self, address: &str) -> &mut AddressBook {
        self.books.get_mut(address).unwrap()
    }

    fn route(&self, from: &str, to: u64) -> Option<&str> {
        Some(self.books[from].route(member_id(to))?)
    }

    /// Runs for five seconds, and returns all pings.
    fn run(&mut self) -> Vec<Ping> {
        let mut all = Vec::new();
        for _ in 0..100 {
            let now = self.now;
            let addresses: Vec<_> = self.books.keys().cloned().collect();
            for address in addresses {
                let book = self.book(&address);
                if book.deadline().is_some_and(|at| at <= now) {
                    for (_, ping) in book.begin_round(now, TIMEOUT) {
                        self.exchange(&ping);
                        all.push(ping);
                    }
                }
            }
            self.now = self.now + INTERVAL_MIN;
        }
        all
    }

    fn exchange(&mut self, ping: &Ping) {
        let now = self.now;
        let from = self.books[&ping.source].id;
        let Some(target) = self.books.get_mut(&ping.target) else {
            return;
        };
        let id = target.id;
        let found = target.handle_ping(now, from, ping);
        let source = self.book(&ping.source);
        source.handle_pong(now, Some(id), &ping.target);
        for (id, address) in &found {
            source.report(now, *id, address);
        }
    }
}

#[test]
fn replica_without_a_membership_can_reply() {
    let mut network = Network::with(&[(1, "a")]);
    network.start(2, "b", &[]);
    network.run();
    assert_eq!(network.route("b", 1), Some("a"));
}

#[test]
fn copy_is_used_only_while_the_original_is_down() {
    let mut network = Network::with(&[(1, "a"), (2, "b"), (2, "copy")]);
    assert!(network.run().iter().all(|ping| ping.target != "copy"));
    assert_eq!(network.route("a", 2), Some("b"));
    network.books.remove("b");
    network.run();
    assert_eq!(network.route("a", 2), Some("copy"));
    network.start(2, "b", &MEMBERS);
    network.run();
    assert_eq!(network.route("a", 2), Some("b"));
}

#[test]
fn swapped_addresses_are_found() {
    let network = Network::with(&[(2, "c"), (3, "b")]);
    assert_eq!(network.route("c", 3), Some("b"));
    assert_eq!(network.route("b", 2), Some("c"));
}

#[test]
fn moved_members_find_each_other_through_a_third() {
    let network = Network::with(&[(1, "a"), (2, "x"), (3, "y")]);
    assert_eq!(network.route("x", 3), Some("y"));
    assert_eq!(network.route("y", 2), Some("x"));
}

#[test]
fn lost_message_does_not_revert_to_a_dead_address() {
    let mut network = Network::with(&[(1, "a"), (2, "x")]);
    let now = network.now;
    network.book("a").handle_unreachable(now, member_id(2));
    assert_eq!(network.route("a", 2), Some("x"));
}

#[test]
fn wrong_address_does_not_replace_a_working_one() {
    let mut network = Network::with(&MEMBERS);
    let now = network.now;
    let wrong = members(&[(1, "a"), (2, "wrong")]);
    network.book("a").set_members(now, &wrong);
    assert_eq!(network.route("a", 2), Some("b"));
    network.run();
    assert_eq!(network.route("a", 2), Some("b"));
}

#[test]
fn removed_member_stays_reachable_but_is_not_pinged() {
    let mut network = Network::with(&[(1, "a")]);
    let now = network.now;
    network.book("a").set_members(now, &members(&MEMBERS[..2]));
    assert!(network.run().iter().all(|ping| ping.target == "b"));
    assert_eq!(network.route("a", 3), Some("c"));
}

#[test]
fn silent_member_is_pinged_about_once_per_second() {
    let mut network = Network::with(&[(1, "a")]);
    let pings = network.run();
    let count = pings.iter().filter(|ping| ping.target == "b").count();
    // The run takes five seconds, and jitter shortens each interval by up to a fifth.
    assert!((5..=7).contains(&count), "{count}");
}

#[test]
fn least_recent_non_member_is_evicted() {
    let mut network = Network::with(&[(1, "a")]);
    for id in 10..=10 + NON_MEMBERS_MAX as u64 {
        let ping = Ping {
            source: id.to_string(),
            target: "a".into(),
            missing: Vec::new(),
            is_caught_up: false,
            ..Ping::default()
        };
        network.book("a").handle_ping(Instant::from_nanos(id), member_id(id), &ping);
    }
    let routes = [2, 10, 11].map(|id| network.route("a", id));
    assert_eq!(routes, [Some("b"), None, Some("11")]);
}

/// The learner's membership is outdated, so it does not ping the new voter on its own accord.
#[test]
fn learner_finds_a_promoted_learner_that_has_moved() {
    let mut outdated = members(&MEMBERS);
    for member in &mut outdated[1..] {
        (member.role, member.next_role) = (Some(Role::Learner), Some(Role::Learner));
    }
    let mut network = Network::default();
    network.start(3, "c", &[]);
    network.book("c").set_members(Instant::ZERO, &outdated);
    assert!(network.run().iter().all(|ping| ping.target == "a"));
    network.start(2, "moved", &MEMBERS);
    network.run();
    assert_eq!(network.route("c", 2), Some("moved"));
}

#[test]
fn pings_do_not_stay_in_phase_with_a_throttled_process() {
    let mut network = Network::with(&MEMBERS);
    let mut times = Vec::new();
    for _ in 0..100 {
        let now = network.book("a").deadline().expect("round should be scheduled");
        network.now = now;
        for (_, ping) in network.book("a").begin_round(now, TIMEOUT) {
            network.exchange(&ping);
        }
        times.push(now.as_nanos() / 1_000_000);
    }
    for period in 50..=250 {
        let while_running = times.iter().filter(|time| *time % period < period / 2).count();
        assert!((25..=75).contains(&while_running), "{while_running} with a period of {period} ms");
    }
}
