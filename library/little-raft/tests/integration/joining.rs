//! Replicas that join through one address or restart at a new address, over real sockets.

use crate::common::{Dir, Journal, Watchdog, await_start, members, outcome, stop, timing, until};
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
    initial_member
        .start(Journal::default)
        .and_then(await_start)
        .expect("replica should start")
}

fn join(id: u64, address: &str, at: &str, dir: &Dir) -> Result<Replica<Journal>, StartError> {
    let newcomer = builder(id, dir).join([at]).address(address);
    newcomer.start(Journal::default).and_then(await_start)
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

#[test]
fn replica_joins_through_any_member() {
    let _watchdog = Watchdog::new();
    let dir = Dir::new("joins");
    let mut initial_members = members(4);
    let (_, fourth) = initial_members
        .pop()
        .expect("member list should not be empty");
    let cluster = [1, 2, 3].map(|id| bootstrap(id, &initial_members, &dir));
    outcome(cluster[0].propose("x".into())).expect("a majority should be up");
    let leader = until("a leader", || cluster[0].status().leader);
    let follower = initial_members
        .iter()
        .find(|(id, _)| ReplicaId(*id) != leader);
    let (_, asked) = follower.expect("a follower should exist");
    let newcomer = join(4, &fourth, asked, &dir).expect("replica should join");
    until("the new replica is a voter", || {
        let status = newcomer.status();
        let votes = status
            .members
            .iter()
            .filter(|member| member.role.is_some())
            .count()
            == 4;
        votes.then_some(())
    });
    outcome(newcomer.propose("y".into())).expect("proposal should succeed");
    // Later starts send no join request.
    stop([newcomer]);
    let again = join(4, &fourth, "127.0.0.1:1", &dir).expect("replica should restart");
    let commands = outcome(again.read(|journal| journal.commands.clone()));
    assert_eq!(commands.expect("read should succeed"), ["x", "y"]);
}

#[test]
fn previously_added_member_can_join() {
    let _watchdog = Watchdog::new();
    let dir = Dir::new("added-first");
    let mut initial_members = members(2);
    let (_, second) = initial_members
        .pop()
        .expect("member list should not be empty");
    let first = bootstrap(1, &initial_members, &dir);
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
    let added = MemberChange::new().add_learner(2, &second).once_committed();
    outcome(first.change_members(added)).expect("replica should be added");
    let newcomer = join(2, &second, &initial_members[0].1, &dir).expect("replica should join");
    // The version has increased by two, because one change added the replica and a second change
    // recorded its data directory.
    assert_eq!(version_when_bound(&newcomer), version + 2);
}

/// The replicas that have moved are still configured with the original list of initial members,
/// because that list identifies the cluster.
#[test]
fn majority_restarts_at_new_addresses() {
    let _watchdog = Watchdog::new();
    let dir = Dir::new("majority-moved");
    let mut initial_members = members(5);
    let new = initial_members.split_off(3);
    let [first, second, third] = [1, 2, 3].map(|id| bootstrap(id, &initial_members, &dir));
    outcome(first.propose("x".into())).expect("a majority should be up");
    stop([second, third]);
    let [second, third] = [(2, &new[0].1), (3, &new[1].1)].map(|(id, address)| {
        let moved = builder(id, &dir)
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
}

/// The leader joined the cluster while the member was down, and the member has since moved, so
/// neither replica has the other's current address.
#[test]
fn moved_member_finds_leader_that_joined_later() {
    let _watchdog = Watchdog::new();
    let dir = Dir::new("moved-away");
    let mut initial_members = members(5);
    let new = initial_members.split_off(3);
    let [first, second, third] = [1, 2, 3].map(|id| bootstrap(id, &initial_members, &dir));
    outcome(first.propose("x".into())).expect("a majority should be up");
    stop([third]);
    let fourth = join(4, &new[0].1, &initial_members[0].1, &dir).expect("replica should join");
    until("the new replica is the leader", || {
        for replica in [&first, &second] {
            let _only_the_leader_can = outcome(replica.transfer_leadership(Some(fourth.id())));
        }
        (fourth.status().leader == Some(fourth.id())).then_some(())
    });
    let moved = builder(3, &dir)
        .members(initial_members.clone())
        .address(&new[1].1);
    let third = moved
        .start(Journal::default)
        .and_then(await_start)
        .expect("replica should start");
    until("the moved replica reconnects", || {
        outcome(third.propose("y".into())).ok()
    });
}

/// Two replicas swap addresses, and there is no third replica from which they could learn the new
/// addresses. Both addresses must be updated in a single membership change, because each replica's
/// new address is still recorded as the address of the other replica.
#[test]
fn two_replicas_swap_addresses() {
    let _watchdog = Watchdog::new();
    let dir = Dir::new("swapped");
    let initial_members = members(2);
    let cluster = [1, 2].map(|id| bootstrap(id, &initial_members, &dir));
    outcome(cluster[0].propose("x".into())).expect("both replicas should be up");
    stop(cluster);
    let swapped = [(1, &initial_members[1].1), (2, &initial_members[0].1)];
    let [first, second] = swapped.map(|(id, address)| {
        let moved = builder(id, &dir)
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
}

#[test]
fn start_reports_a_port_in_use_before_joining() {
    let (dir, taken) = (
        Dir::new("port-in-use"),
        std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let address = taken.local_addr().unwrap().to_string();
    let started = builder(2, &dir)
        .join(["127.0.0.1:1"])
        .address(address)
        .start(Journal::default);
    assert!(
        matches!(started, Err(StartError::Cluster(_))),
        "{started:?}"
    );
}
