//! Replicas that join through one address or restart at a new address. Each test runs over
//! TCP, and over a custom transport that knows only addresses.

use littleraft::cluster::{MemberChange, MemoryCluster, ReplicaId};
use littleraft::error::StartError;
use littleraft::{Builder, Replica};

use crate::common::{
    Dir, Journal, Watchdog, await_start, members, outcome, stop, test_builder, timing, until,
};

type Members = Vec<(u64, String)>;

/// The data directories of a test's replicas, and their transport unless it is TCP.
struct Hosts {
    dir: Dir,
    hub: Option<MemoryCluster>,
}

fn on_each_transport(name: &str, test: impl Fn(&Hosts)) {
    for hub in [None, Some(MemoryCluster::new())] {
        let (_watchdog, dir) = (Watchdog::new(), Dir::new(name));
        test(&Hosts { dir, hub });
    }
}

fn builder(id: u64, hosts: &Hosts) -> Builder<Journal> {
    let builder = test_builder(id)
        .data_dir(hosts.dir.0.join(id.to_string()))
        .timing(timing());
    match &hosts.hub {
        Some(hub) => builder.cluster(hub.link(id)),
        None => builder,
    }
}

fn bootstrap(id: u64, initial_members: &Members, hosts: &Hosts) -> Replica<Journal> {
    let initial_member = builder(id, hosts).members(initial_members.clone());
    initial_member
        .start(Journal::default)
        .and_then(await_start)
        .expect("replica should start")
}

fn join(id: u64, address: &str, at: &str, hosts: &Hosts) -> Result<Replica<Journal>, StartError> {
    let joiner = builder(id, hosts).join([at]).address(address);
    joiner.start(Journal::default).and_then(await_start)
}

fn address_of(id: u64, by: &Replica<Journal>) -> Option<String> {
    let status = by.status();
    let member = status
        .members
        .iter()
        .find(|member| member.id == ReplicaId(id));
    member.map(|member| member.address.clone())
}

/// Waits until the membership reported by the replica `by` contains these addresses.
fn until_recorded(by: &Replica<Journal>, moved: &[(u64, &str)]) {
    until("the new addresses are recorded", || {
        let is_so = |(id, address): &(u64, &str)| address_of(*id, by).as_deref() == Some(*address);
        moved.iter().all(is_so).then_some(())
    });
}

fn transfer_leadership(others: &[&Replica<Journal>], to: &Replica<Journal>) {
    until("the new replica is the leader", || {
        for replica in others {
            let _only_the_leader_can = outcome(replica.transfer_leadership(Some(to.id())));
        }
        (to.status().leader == Some(to.id())).then_some(())
    });
}

#[test]
fn replica_joins_through_any_member() {
    on_each_transport("joins", |hosts| {
        let mut initial_members = members(4);
        let (_, fourth) = initial_members
            .pop()
            .expect("member list should not be empty");
        let cluster = [1, 2, 3].map(|id| bootstrap(id, &initial_members, hosts));
        outcome(cluster[0].propose("x".into())).expect("a majority should be up");
        let leader = until("a leader", || cluster[0].status().leader);
        let follower = initial_members
            .iter()
            .find(|(id, _)| ReplicaId(*id) != leader);
        let (_, contact) = follower.expect("a follower should exist");
        let joiner = join(4, &fourth, contact, hosts).expect("replica should join");
        until("the new replica is a voter", || {
            let status = joiner.status();
            let votes = status
                .members
                .iter()
                .filter(|member| member.role.is_some())
                .count()
                == 4;
            votes.then_some(())
        });
        outcome(joiner.propose("y".into())).expect("proposal should succeed");
        // Later starts send no join request.
        stop([joiner]);
        let again = join(4, &fourth, "127.0.0.1:1", hosts).expect("replica should restart");
        let commands = outcome(again.read(|journal| journal.commands.clone()));
        assert_eq!(commands.expect("read should succeed"), ["x", "y"]);
    });
}

#[test]
fn previously_added_member_can_join() {
    on_each_transport("added-first", |hosts| {
        let mut initial_members = members(2);
        let (_, second) = initial_members
            .pop()
            .expect("member list should not be empty");
        let first = bootstrap(1, &initial_members, hosts);
        // A membership change may appear in a follower's status before it appears in the leader's, so
        // ask each replica whether its own data directory is bound.
        let version_when_bound = |replica: &Replica<Journal>| {
            until("the data directory is bound", || {
                let status = replica.status();
                let own = status
                    .members
                    .iter()
                    .find(|member| member.id == replica.id())?;
                own.directory_id.map(|_| status.members_version)
            })
        };
        let version = version_when_bound(&first);
        let added = MemberChange::new()
            .add_learner(2, &second)
            .no_wait_for_promotion();
        outcome(first.change_members(added)).expect("replica should be added");
        let joiner = join(2, &second, &initial_members[0].1, hosts).expect("replica should join");
        // The version has increased by two, because one change added the replica and a second change
        // recorded its data directory.
        assert_eq!(version_when_bound(&joiner), version + 2);
    });
}

/// The replicas that have moved are still configured with the original list of initial members,
/// because that list identifies the cluster.
#[test]
fn majority_restarts_at_new_addresses() {
    on_each_transport("majority-moved", |hosts| {
        let mut initial_members = members(5);
        let new = initial_members.split_off(3);
        let [first, second, third] = [1, 2, 3].map(|id| bootstrap(id, &initial_members, hosts));
        outcome(first.propose("x".into())).expect("a majority should be up");
        stop([second, third]);
        let [second, third] = [(2, &new[0].1), (3, &new[1].1)].map(|(id, address)| {
            let moved = builder(id, hosts)
                .members(initial_members.clone())
                .address(address);
            moved
                .start(Journal::default)
                .and_then(await_start)
                .expect("replica should start")
        });
        until("the replicas reconnect", || {
            outcome(second.propose("y".into())).ok()
        });
        for replica in [&first, &second, &third] {
            until_recorded(replica, &[(2, &new[0].1), (3, &new[1].1)]);
        }
    });
}

/// The leader joined the cluster while the member was down, and the member has since moved, so
/// neither replica has the other's current address.
#[test]
fn moved_member_finds_leader_that_joined_later() {
    on_each_transport("moved-away", |hosts| {
        let mut initial_members = members(5);
        let new = initial_members.split_off(3);
        let [first, second, third] = [1, 2, 3].map(|id| bootstrap(id, &initial_members, hosts));
        outcome(first.propose("x".into())).expect("a majority should be up");
        stop([third]);
        let fourth = join(4, &new[0].1, &initial_members[0].1, hosts).expect("replica should join");
        transfer_leadership(&[&first, &second], &fourth);
        let moved = builder(3, hosts)
            .members(initial_members.clone())
            .address(&new[1].1);
        let third = moved
            .start(Journal::default)
            .and_then(await_start)
            .expect("replica should start");
        until("the moved replica reconnects", || {
            outcome(third.propose("y".into())).ok()
        });
    });
}

/// Two replicas swap addresses, and there is no third replica from which they could learn the new
/// addresses. Both addresses must be updated in a single membership change, because each replica's
/// new address is still recorded as the address of the other replica.
#[test]
fn two_replicas_swap_addresses() {
    on_each_transport("swapped", |hosts| {
        let initial_members = members(2);
        let cluster = [1, 2].map(|id| bootstrap(id, &initial_members, hosts));
        outcome(cluster[0].propose("x".into())).expect("both replicas should be up");
        stop(cluster);
        let swapped = [(1, &initial_members[1].1), (2, &initial_members[0].1)];
        let [first, second] = swapped.map(|(id, address)| {
            let moved = builder(id, hosts)
                .members(initial_members.clone())
                .address(address);
            moved
                .start(Journal::default)
                .and_then(await_start)
                .expect("replica should start")
        });
        until("the replicas reconnect", || {
            outcome(first.propose("y".into())).ok()
        });
        until_recorded(
            &second,
            &swapped.map(|(id, address)| (id, address.as_str())),
        );
    });
}

#[test]
fn wiped_member_is_repaired_by_a_leader_that_it_does_not_list() {
    on_each_transport("wiped-unlisted", |hosts| {
        let mut initial_members = members(4);
        let (_, address) = initial_members.pop().unwrap();
        let [first, second, third] = [1, 2, 3].map(|id| bootstrap(id, &initial_members, hosts));
        let fourth = join(4, &address, &initial_members[0].1, hosts).expect("replica should join");
        transfer_leadership(&[&first, &second, &third], &fourth);
        stop([third]);
        std::fs::remove_dir_all(hosts.dir.0.join("3")).unwrap();
        let third = bootstrap(3, &initial_members, hosts);
        until("the wiped replica serves", || {
            outcome(third.propose("x".into())).ok()
        });
        until("it is a voter", || third.status().is_voter.then_some(()));
        stop([first, second, third, fourth]);
    });
}

/// The only other voter that is running was added while the member was down.
#[test]
fn member_that_missed_a_change_votes_for_an_unknown_candidate() {
    on_each_transport("missed-change", |hosts| {
        let mut initial_members = members(4);
        let (_, address) = initial_members.pop().unwrap();
        let [first, second, third] = [1, 2, 3].map(|id| bootstrap(id, &initial_members, hosts));
        until("the third member is bound", || {
            third.status().members[2].directory_id
        });
        outcome(third.propose("x".into())).expect("a majority should be up");
        stop([third]);
        let fourth = join(4, &address, &initial_members[0].1, hosts).expect("replica should join");
        until("it is a voter", || fourth.status().is_voter.then_some(()));
        until("the second member is removed", || {
            drop(outcome(
                fourth.change_members(MemberChange::new().remove(2)),
            ));
            outcome(fourth.propose("y".into())).ok()?;
            (fourth.status().members.len() == 3).then_some(())
        });
        stop([second, first]);
        let third = bootstrap(3, &initial_members, hosts);
        until("a write succeeds", || {
            outcome(fourth.propose("z".into())).ok()
        });
        stop([third, fourth]);
    });
}

#[test]
fn start_reports_a_port_in_use_before_joining() {
    let (dir, hub) = (Dir::new("port-in-use"), None);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let hosts = Hosts { dir, hub };
    let started = builder(2, &hosts)
        .join(["127.0.0.1:1"])
        .address(address)
        .start(Journal::default);
    assert!(
        matches!(started, Err(StartError::Cluster(_))),
        "{started:?}"
    );
}
