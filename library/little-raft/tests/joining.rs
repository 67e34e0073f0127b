//! Replicas that join by one address, and replicas that come back at another address, on real sockets.
#![allow(missing_docs)]

mod common;

use common::{Bound, Dir, Journal, members, outcome, stop, timing, until};
use little_raft::cluster::{MemberChange, ReplicaId};
use little_raft::error::StartError;
use little_raft::{Builder, Replica};

type Members = Vec<(u64, String)>;

fn builder(id: u64, dir: &Dir) -> Builder<Journal> {
    let builder = Replica::builder(id).data_dir(dir.0.join(id.to_string()));
    builder.timing(timing())
}

fn bootstrap(id: u64, initial_members: &Members, dir: &Dir) -> Replica<Journal> {
    let initial_member = builder(id, dir).members(initial_members.clone());
    initial_member.start(Journal::default).expect("it starts")
}

fn join(id: u64, address: &str, at: &str, dir: &Dir) -> Result<Replica<Journal>, StartError> {
    let newcomer = builder(id, dir).join([at]).address(address);
    newcomer.start(Journal::default)
}

fn address_of(id: u64, by: &Replica<Journal>) -> Option<String> {
    let status = by.status();
    let member = status.members.iter().find(|member| member.id == ReplicaId(id));
    member.map(|member| member.address.clone())
}

/// Waits until `by` has these addresses for the members.
fn until_recorded(by: &Replica<Journal>, moved: &[(u64, &str)]) {
    until("the new addresses are recorded", || {
        let is_so = |(id, address): &(u64, &str)| address_of(*id, by).as_deref() == Some(*address);
        moved.iter().all(is_so).then_some(())
    });
}

#[test]
fn a_replica_joins_by_the_address_of_any_member() {
    let _bound = Bound::new();
    let dir = Dir::new("joins");
    let mut initial_members = members(4);
    let (_, fourth) = initial_members
        .pop()
        .expect("one more than the initial members");
    let group = [1, 2, 3].map(|id| bootstrap(id, &initial_members, &dir));
    outcome(group[0].propose("x".into())).expect("a majority is up");
    let leader = until("a leader", || group[0].status().leader);
    let follower = initial_members
        .iter()
        .find(|(id, _)| ReplicaId(*id) != leader);
    let (_, asked) = follower.expect("two follow");
    let newcomer = join(4, &fourth, asked, &dir).expect("it joins");
    until("it votes", || {
        let status = newcomer.status();
        let votes = status.members.iter().filter(|member| member.role.is_some()).count() == 4;
        votes.then_some(())
    });
    outcome(newcomer.propose("y".into())).expect("it proposes");
    // Later starts ask nobody.
    stop([newcomer]);
    let again = join(4, &fourth, "127.0.0.1:1", &dir).expect("it starts again");
    let commands = outcome(again.read(|journal| journal.commands.clone()));
    assert_eq!(commands.expect("it is read"), ["x", "y"]);
}

#[test]
fn a_member_that_was_added_first_takes_its_place() {
    let _bound = Bound::new();
    let dir = Dir::new("added-first");
    let mut initial_members = members(2);
    let (_, second) = initial_members
        .pop()
        .expect("one more than the initial members");
    let first = bootstrap(1, &initial_members, &dir);
    // A leader's status may show a change later than that of a follower. So each is asked about its own directory.
    let version_when_bound = |replica: &Replica<Journal>| {
        until("its directory is bound", || {
            let status = replica.status();
            let own = status.members.iter().find(|member| member.id == replica.id())?;
            own.directory_id.map(|_| status.members_version)
        })
    };
    let version = version_when_bound(&first);
    let added = MemberChange::new().add_learner(2, &second).once_committed();
    outcome(first.change_members(added)).expect("it is added");
    let newcomer = join(2, &second, &initial_members[0].1, &dir).expect("it joins");
    // It was added once, and then its data directory was bound.
    assert_eq!(version_when_bound(&newcomer), version + 2);
}

/// The moved replicas still get the original list of initial members, since that list identifies the group.
#[test]
fn a_majority_comes_back_at_other_addresses() {
    let _bound = Bound::new();
    let dir = Dir::new("majority-moved");
    let mut initial_members = members(5);
    let new = initial_members.split_off(3);
    let [first, second, third] = [1, 2, 3].map(|id| bootstrap(id, &initial_members, &dir));
    outcome(first.propose("x".into())).expect("a majority is up");
    stop([second, third]);
    let [second, third] = [(2, &new[0].1), (3, &new[1].1)].map(|(id, address)| {
        let moved = builder(id, &dir)
            .members(initial_members.clone())
            .address(address);
        moved.start(Journal::default).expect("it starts")
    });
    until("they find each other", || {
        outcome(second.propose("y".into())).ok()
    });
    for replica in [&first, &second, &third] {
        until_recorded(replica, &[(2, &new[0].1), (3, &new[1].1)]);
    }
}

/// It doesn't know the leader, which has joined meanwhile. And the leader doesn't know where it is now.
#[test]
fn a_member_that_moved_while_it_was_away_finds_the_new_leader() {
    let _bound = Bound::new();
    let dir = Dir::new("moved-away");
    let mut initial_members = members(5);
    let new = initial_members.split_off(3);
    let [first, second, third] = [1, 2, 3].map(|id| bootstrap(id, &initial_members, &dir));
    outcome(first.propose("x".into())).expect("a majority is up");
    stop([third]);
    let fourth = join(4, &new[0].1, &initial_members[0].1, &dir).expect("it joins");
    until("the new one leads", || {
        for replica in [&first, &second] {
            let _only_the_leader_can = outcome(replica.transfer_leadership(Some(fourth.id())));
        }
        (fourth.status().leader == Some(fourth.id())).then_some(())
    });
    let moved = builder(3, &dir)
        .members(initial_members.clone())
        .address(&new[1].1);
    let third = moved.start(Journal::default).expect("it starts");
    until("it is found", || outcome(third.propose("y".into())).ok());
}

/// Nobody else can tell them where the other is. Fails if they are recorded one after the other: each has the other's address.
#[test]
fn two_swap_their_addresses() {
    let _bound = Bound::new();
    let dir = Dir::new("swapped");
    let initial_members = members(2);
    let group = [1, 2].map(|id| bootstrap(id, &initial_members, &dir));
    outcome(group[0].propose("x".into())).expect("both are up");
    stop(group);
    let swapped = [(1, &initial_members[1].1), (2, &initial_members[0].1)];
    let [first, second] = swapped.map(|(id, address)| {
        let moved = builder(id, &dir)
            .members(initial_members.clone())
            .address(address);
        moved.start(Journal::default).expect("it starts")
    });
    until("they find each other", || {
        outcome(first.propose("y".into())).ok()
    });
    until_recorded(
        &second,
        &swapped.map(|(id, address)| (id, address.as_str())),
    );
}
