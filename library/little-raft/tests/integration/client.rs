//! Proposals, leader queries and membership changes from a client, over real sockets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use little_raft::cluster::{MemberChange, ReplicaId};
use little_raft::error::{ClientError, ProposeError};
use little_raft::request::ProposeOptions;
use little_raft::{Builder, Client, Queryable, Replica};

use crate::common::{
    Dir, Journal, TIMEOUT, Watchdog, await_start, members, outcome, stop, timing, until,
};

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
        let mut cluster = Self {
            dir,
            members,
            replicas: Vec::new(),
            _watchdog: Watchdog::new(),
        };
        for id in 1..=count {
            let replica = cluster.builder(id).members(cluster.members.clone());
            let replica = replica
                .start(Journal::default)
                .and_then(await_start)
                .expect("replica should start");
            cluster.replicas.push(Some(replica));
        }
        cluster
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
        let replica = replica
            .start(Journal::default)
            .and_then(await_start)
            .expect("replica should restart");
        self.replicas[id as usize - 1] = Some(replica);
    }
}

/// The client is configured with only one address, and must keep working after the replica at that
/// address fails.
#[test]
fn client_commands_apply_once_across_failovers() {
    let mut cluster = TestCluster::new("outside", 3);
    let client = Client::<Journal>::new([cluster.address(1)]);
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
            let leader = cluster.leader();
            cluster.stop(leader);
            cluster.leader();
            cluster.restart(leader);
        }
    });
    let read = cluster.running().next().expect("replica should be running");
    let commands = outcome(read.read(|journal| journal.commands.clone()));
    let mut commands = commands.expect("read should succeed");
    assert_eq!(commands.len(), 401);
    commands.sort();
    commands.dedup();
    assert_eq!(commands.len(), 401, "a command was applied twice");
}

/// The replica that first receives the command cannot report the outcome, because its state machine
/// hangs. The other replicas do apply the command, so the client's retry must not apply it again.
#[test]
fn command_with_lost_outcome_is_not_applied_again() {
    let mut cluster = TestCluster::new("outside-lost", 3);
    cluster.stop(1);
    let stuck = Arc::new(AtomicBool::new(true));
    let machine = Journal {
        stuck: stuck.clone(),
        ..Journal::default()
    };
    let first = cluster.builder(1).members(cluster.members.clone());
    let first = first
        .start(crate::common::prepared(machine))
        .expect("replica should restart");
    let client = Client::<Journal>::new([cluster.address(1)]);
    let done = outcome(client.propose("stuck".into()));
    assert_eq!(done.expect("another replica should report the outcome"), 1);
    let commands = cluster.running().next().expect("replica should be running");
    let commands = outcome(commands.read(|journal| journal.commands.clone()));
    assert_eq!(commands.expect("read should succeed"), ["stuck"]);
    stuck.store(false, Ordering::SeqCst);
    stop([first]);
}

#[test]
fn leader_answers_client_queries() {
    let mut cluster = TestCluster::new("questions", 3);
    let leader = cluster.leader();
    let client = Client::<Journal>::new([cluster.address(leader)]);
    // A follower may not know the leader's term yet, and an election may start a new term.
    until("the answer names the current term", || {
        let answer = outcome(client.query_leader("who leads")).expect("leader should respond");
        let terms = cluster.running().map(|replica| replica.status().term);
        let term = terms.max()?;
        let expected = format!("{leader} asks who leads in term {term}");
        (answer == expected).then_some(())
    });
    let too_long = outcome(client.query_leader(vec![0; (16 << 10) + 1]));
    assert!(
        matches!(too_long, Err(ClientError::Rejected(_))),
        "{too_long:?}"
    );
    cluster.stop(leader);
    outcome(client.query_leader("who leads")).expect("new leader should respond");
}

#[test]
fn client_changes_members_across_failover() {
    let mut cluster = TestCluster::new("outside-members", 3);
    let new = members(4).pop().expect("member list should not be empty").1;
    let lost = 1 + cluster.leader() % 3;
    cluster.stop(lost);
    let client =
        Client::<Journal>::new(cluster.members.iter().map(|(_, address)| address.as_str()));

    let joins = cluster
        .builder(4)
        .members((cluster.members.iter().cloned()).chain([(4, new.clone())]))
        .bootstrap(|bootstrap| bootstrap.wait_to_be_added = true);
    let joined = joins
        .start(Journal::default)
        .and_then(await_start)
        .expect("replica should start");
    let change = MemberChange::new().replace(lost, 4, &new).timeout(TIMEOUT);
    let changed = client.change_members(change);
    let leader = cluster.leader();
    cluster.stop(leader);
    cluster.restart(leader);
    let members = outcome(changed).expect("replacement should succeed");
    assert!(members.is_voter(joined.id()) && members.member(ReplicaId(lost)).is_none());
    // Removing a non-member is an error, because it cannot be distinguished from a mistyped id.
    let again = outcome(client.change_members(MemberChange::new().remove(lost)));
    let text = again
        .expect_err("removing a non-member should fail")
        .to_string();
    assert!(
        text.contains(&format!("replica {lost} is not a member")),
        "{text}"
    );
    let outdated = MemberChange::new().remove(4).if_version(1);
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
    let text = nobody
        .expect_err("connection should be refused")
        .to_string();
    assert!(text.contains("127.0.0.1:1: "), "{text}");

    let mut cluster = TestCluster::new("no-majority", 3);
    let client = Client::<Journal>::new([cluster.address(1)]);
    outcome(client.propose("x".into())).expect("proposal should succeed");
    cluster.stop(2);
    cluster.stop(3);
    until("the leader steps down", || {
        cluster
            .running()
            .all(|replica| replica.status().leader.is_none())
            .then_some(())
    });
    let client = client.timeout(soon);
    let lost = outcome(client.propose("y".into()));
    assert!(matches!(lost, Err(ClientError::Unavailable(_))), "{lost:?}");
    let result = outcome(client.query_leader("who leads"));
    assert!(
        matches!(result, Err(ClientError::Unavailable(_))),
        "{result:?}"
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
        let replica = builder(id).start(Journal::default).and_then(await_start);
        replica.expect("replica should start")
    });
    let third = Replica::builder(3).data_dir(dir.0.join("3"));
    let third = third
        .members(members.clone())
        .bootstrap(|bootstrap| bootstrap.witnesses = vec![3.into()])
        .timing(timing());
    let _witness = third
        .start_witness()
        .and_then(await_start)
        .expect("replica should start");
    let client = Client::<Journal>::new([members[2].1.as_str()]);
    let counted =
        outcome(client.propose("x".into())).expect("a full replica should serve the proposal");
    assert_eq!(counted, 1);
}

/// When the replica stops, it closes the client's idle connection. The client must not reuse that
/// connection, because a request sent on it would have an unknown outcome.
#[test]
fn request_to_a_stopped_replica_is_definitely_not_executed() {
    let mut cluster = TestCluster::new("stopped-replica", 1);
    let client = Client::<Journal>::new([cluster.address(1)]);
    assert_eq!(outcome(client.propose("x".into())), Ok(1));
    cluster.stop(1);
    let client = client.timeout(Duration::from_millis(100));
    let failed = outcome(client.propose("y".into()));
    assert!(
        matches!(failed, Err(ClientError::Unavailable(_))),
        "{failed:?}"
    );
}

#[test]
fn idle_clients_do_not_lock_out_another() {
    let cluster = TestCluster::new("client-idle", 1);
    // The replica accepts 256 connections.
    let clients = Vec::from_iter((0..260).map(|_| Client::<Journal>::new([cluster.address(1)])));
    for client in &clients {
        outcome(
            client
                .clone()
                .timeout(TIMEOUT / 4)
                .status(cluster.address(1)),
        )
        .unwrap();
    }
    assert_eq!(outcome(clients[0].propose("a".into())), Ok(1));
}

#[test]
fn dropped_client_closes_its_session() {
    let cluster = TestCluster::new("client-close", 1);
    let replica = cluster.running().next().unwrap();
    let client = Client::<Journal>::new([cluster.address(1)]);
    outcome(client.propose("a".into())).unwrap();
    let request_id = until("the command is exported", || {
        let entries = outcome(replica.export_entries(1, usize::MAX)).unwrap();
        let mut sessions = entries
            .into_iter()
            .filter(|it| it.kind == little_raft_core::EntryKind::Session);
        sessions.find_map(
            |entry| match little_raft_core::Codec::from_bytes(entry.payload) {
                Ok(little_raft_engine::SessionCommand::RequestId(request_id, _)) => {
                    Some(request_id)
                }
                _ => None,
            },
        )
    });
    let options = ProposeOptions::new().request_id(request_id);
    let retry = || outcome(replica.propose_with("a".into(), options));
    assert_eq!(retry().map(|it| it.response), Ok(1));
    drop(client);
    let error = until("the end of the session", || retry().err());
    assert!(
        matches!(error, ProposeError::SessionExpired { .. }),
        "{error}"
    );
}

#[test]
fn any_replica_transfers_leadership() {
    let cluster = TestCluster::new("client-transfer", 3);
    let to = until("a forwarded transfer", || {
        let follower = cluster
            .running()
            .find(|it| it.status().leader.is_some_and(|id| id != it.id()))?;
        let leader = outcome(follower.transfer_leadership(Some(follower.id())));
        leader
            .ok()
            .inspect(|leader| assert_eq!(*leader, follower.id()))
    });
    let (client, to) = (
        Client::<Journal>::new([cluster.address(to.0 % 3 + 1)]),
        ReplicaId(to.0 % 3 + 1),
    );
    let leader = until("a client's transfer", || {
        outcome(client.transfer_leadership(Some(to))).ok()
    });
    assert_eq!(leader, to);
}

impl Queryable for Journal {
    type Query = usize;
    type Answer = String;

    fn query(&self, index: usize) -> String {
        self.commands[index].clone()
    }
}

#[test]
fn failed_query_is_rejected() {
    let mut cluster = TestCluster::new("client-query", 1);
    let client = Client::<Journal>::new([cluster.address(1)]);
    outcome(client.propose("a".into())).unwrap();
    let error = outcome(client.query(0)).unwrap_err();
    assert!(error.to_string().contains("`serve_queries`"), "{error}");

    stop(cluster.replicas[0].take());
    let builder = cluster.builder(1).members(cluster.members.clone());
    let _replica = builder.serve_queries().start(Journal::default).unwrap();
    assert_eq!(outcome(client.query(0)).unwrap(), "a");
    assert!(matches!(
        outcome(client.query(1)),
        Err(ClientError::Rejected(_))
    ));
}
