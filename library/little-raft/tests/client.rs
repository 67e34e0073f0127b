//! Proposals, leader queries and membership changes from a client, over real sockets.
#![allow(missing_docs)]

mod common;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use common::{TIMEOUT, Watchdog, Dir, Journal, members, outcome, stop, timing, until};
use little_raft::cluster::{MemberChange, ReplicaId};
use little_raft::error::ClientError;
use little_raft::{Builder, Client, Replica};

type Members = Vec<(u64, String)>;

struct TestCluster {
    dir: Dir,
    members: Members,
    replicas: Vec<Option<Replica<Journal>>>,
    _watchdog: Watchdog,
}

impl TestCluster {
    fn new(name: &str, count: u64) -> Self {
        let (dir, members) = (Dir::new(name), members(count));
        let mut group = Self {
            dir,
            members,
            replicas: Vec::new(),
            _watchdog: Watchdog::new(),
        };
        for id in 1..=count {
            let replica = group.builder(id).members(group.members.clone());
            let replica = replica.start(Journal::default).expect("replica should start");
            group.replicas.push(Some(replica));
        }
        group
    }

    fn builder(&self, id: u64) -> Builder<Journal> {
        let dir = self.dir.0.join(id.to_string());
        Replica::builder(id).data_dir(dir).timing(timing())
    }

    fn address(&self, id: u64) -> &str {
        &self.members[id as usize - 1].1
    }

    fn running(&self) -> impl Iterator<Item = &Replica<Journal>> {
        self.replicas.iter().flatten()
    }

    fn leader(&self) -> u64 {
        until("a leader", || {
            let leads = |replica: &&Replica<Journal>| replica.status().leader == Some(replica.id());
            self.running().find(leads).map(|replica| replica.id().0)
        })
    }

    fn stop(&mut self, id: u64) {
        stop(self.replicas[id as usize - 1].take());
    }

    fn restart(&mut self, id: u64) {
        let replica = self.builder(id).members(self.members.clone());
        let replica = replica.start(Journal::default).expect("replica should restart");
        self.replicas[id as usize - 1] = Some(replica);
    }
}

/// The client starts with only one address, and that replica can fail too.
#[test]
fn client_commands_apply_once_across_failovers() {
    let mut group = TestCluster::new("outside", 3);
    let client = Client::<Journal>::new([group.address(1)]);
    outcome(client.propose("first".into())).expect("proposal should succeed");
    thread::scope(|scope| {
        for thread in 0..4 {
            let client = &client;
            scope.spawn(move || {
                for number in 0..100 {
                    let done = outcome(client.propose(format!("{thread}: {number}").into()));
                    done.expect("proposal should succeed");
                }
            });
        }
        for _ in 0..4 {
            let leader = group.leader();
            group.stop(leader);
            group.leader();
            group.restart(leader);
        }
    });
    let read = group.running().next().expect("replica should be running");
    let commands = outcome(read.read(|journal| journal.commands.clone()));
    let mut commands = commands.expect("read should succeed");
    assert_eq!(commands.len(), 401);
    commands.sort();
    commands.dedup();
    assert_eq!(commands.len(), 401, "a command was applied twice");
}

/// The first replica cannot report the outcome because its state machine hangs, but the others have
/// applied the command.
#[test]
fn command_with_lost_outcome_is_not_applied_again() {
    let mut group = TestCluster::new("outside-lost", 3);
    group.stop(1);
    let stuck = Arc::new(AtomicBool::new(true));
    let machine = Journal {
        stuck: stuck.clone(),
        ..Journal::default()
    };
    let first = group.builder(1).members(group.members.clone());
    let first = first
        .start(common::prepared(machine))
        .expect("replica should restart");
    let client = Client::<Journal>::new([group.address(1)]);
    let done = outcome(client.propose("stuck".into()));
    assert_eq!(done.expect("another replica should report the outcome"), 1);
    let commands = group.running().next().expect("replica should be running");
    let commands = outcome(commands.read(|journal| journal.commands.clone()));
    assert_eq!(commands.expect("read should succeed"), ["stuck"]);
    stuck.store(false, Ordering::SeqCst);
    stop([first]);
}

#[test]
fn leader_answers_client_queries() {
    let mut group = TestCluster::new("questions", 3);
    let (leader, term) = (
        group.leader(),
        group.running().next().map(|replica| replica.status().term),
    );
    let client = Client::<Journal>::new([group.address(leader)]);
    let answer = outcome(client.ask_leader("who leads")).expect("leader should respond");
    let expected = format!("{leader} asks who leads in term {}", term.expect("replica should be running"));
    assert_eq!(answer, expected);
    let too_long = outcome(client.ask_leader(vec![0; (16 << 10) + 1]));
    assert!(
        matches!(too_long, Err(ClientError::Refused(_))),
        "{too_long:?}"
    );
    group.stop(leader);
    outcome(client.ask_leader("who leads")).expect("new leader should respond");
}

#[test]
fn client_changes_members_across_failover() {
    let mut group = TestCluster::new("outside-members", 3);
    let new = members(4).pop().expect("member list should not be empty").1;
    let lost = 1 + group.leader() % 3;
    group.stop(lost);
    let client = Client::<Journal>::new(group.members.iter().map(|(_, address)| address.as_str()));

    let joins = group
        .builder(4)
        .members((group.members.iter().cloned()).chain([(4, new.clone())]))
        .bootstrap(|bootstrap| bootstrap.wait_to_be_added = true);
    let joined = joins.start(Journal::default).expect("replica should start");
    let change = MemberChange::new().replace(lost, 4, &new).within(TIMEOUT);
    let changed = client.change_members(change);
    let leader = group.leader();
    group.stop(leader);
    group.restart(leader);
    let members = outcome(changed).expect("replacement should succeed");
    assert!(members.is_voter(joined.id()) && members.member(ReplicaId(lost)).is_none());
    // Removing a non-member is an error, because it cannot be distinguished from a mistyped id.
    let again = outcome(client.change_members(MemberChange::new().remove(lost)));
    let text = again.expect_err("removing a non-member should fail").to_string();
    assert!(
        text.contains(&format!("replica {lost} is not a member")),
        "{text}"
    );
    let outdated = MemberChange::new().remove(4).expecting(1);
    let text = outcome(client.change_members(outdated))
        .expect_err("an outdated version should be rejected")
        .to_string();
    assert!(text.contains("expected 1"), "{text}");
    assert!(
        outcome(client.members())
            .expect("membership request should succeed")
            .is_voter(joined.id())
    );
    stop([joined]);
}

#[test]
fn client_without_quorum_fails_as_unavailable() {
    let soon = Duration::from_millis(300);
    let nobody = Client::<Journal>::new(["127.0.0.1:1"]).timeout(soon);
    let nobody = outcome(nobody.propose("x".into()));
    let text = nobody.expect_err("connection should be refused").to_string();
    assert!(text.contains("127.0.0.1:1: "), "{text}");

    let mut group = TestCluster::new("no-majority", 3);
    let client = Client::<Journal>::new([group.address(1)]);
    outcome(client.propose("x".into())).expect("proposal should succeed");
    group.stop(2);
    group.stop(3);
    until("the leader steps down", || {
        group
            .running()
            .all(|replica| replica.status().leader.is_none())
            .then_some(())
    });
    let client = client.timeout(soon);
    let lost = outcome(client.propose("y".into()));
    assert!(matches!(lost, Err(ClientError::Unavailable(_))), "{lost:?}");
    let asked = outcome(client.ask_leader("who leads"));
    assert!(
        matches!(asked, Err(ClientError::Unavailable(_))),
        "{asked:?}"
    );
}

/// A witness has no state machine, but it returns the addresses of the other members.
#[test]
fn witness_redirects_clients() {
    let _watchdog = Watchdog::new();
    let (dir, members) = (Dir::new("outside-witness"), members(3));
    let builder = |id: u64| {
        let replica = Replica::builder(id).data_dir(dir.0.join(id.to_string()));
        replica
            .members(members.clone())
            .bootstrap(|bootstrap| bootstrap.witnesses = vec![3.into()])
            .timing(timing())
    };
    let _full = [1, 2].map(|id| {
        let replica = builder(id).start(Journal::default);
        replica.expect("replica should start")
    });
    let third = Replica::builder(3).data_dir(dir.0.join("3"));
    let third = third
        .members(members.clone())
        .bootstrap(|bootstrap| bootstrap.witnesses = vec![3.into()])
        .timing(timing());
    let _witness = third.start_witness().expect("replica should start");
    let client = Client::<Journal>::new([members[2].1.as_str()]);
    let counted = outcome(client.propose("x".into())).expect("a full replica should serve the proposal");
    assert_eq!(counted, 1);
}

/// The client's idle connection is closed, so a request on it would have an unknown outcome.
#[test]
fn request_to_a_stopped_replica_is_definitely_not_executed() {
    let mut group = TestCluster::new("stopped-replica", 1);
    let client = Client::<Journal>::new([group.address(1)]);
    assert_eq!(outcome(client.propose("x".into())), Ok(1));
    group.stop(1);
    let client = client.timeout(Duration::from_millis(100));
    let failed = outcome(client.propose("y".into()));
    assert!(
        matches!(failed, Err(ClientError::Unavailable(_))),
        "{failed:?}"
    );
}
