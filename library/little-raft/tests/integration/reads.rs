//! Linearizable reads, lease reads, reads at an index and stale reads.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::common::{Journal, TestCluster, outcome, until};
use little_raft::cluster::{Inbox, Message};
use little_raft::config::Timing;
use little_raft::error::{ProposeError, ReadError, UnknownCause};
use little_raft::storage::MemoryStorage;
use little_raft::{Builder, Cluster};
use little_raft_core::message::Body;

/// A replica must not serve a read as soon as it has the read index. It must wait until its state
/// machine has applied the entries up to that index.
#[test]
fn p39_read_waits_until_local_replica_has_applied() {
    let mut test_cluster = TestCluster::stable(3);
    let (leader, slow) = (test_cluster.leader(), test_cluster.follower());
    test_cluster.kill(slow);
    let machine = Journal {
        slow: Duration::from_millis(300),
        ..Journal::default()
    };
    test_cluster.start_with(slow, machine, |builder| builder);
    let has_all = || {
        let (status, leaders) = (
            test_cluster.at(slow).status(),
            test_cluster.at(leader).status(),
        );
        let bound = status
            .members
            .iter()
            .all(|member| member.directory_id.is_some());
        (bound && status.applied == leaders.last).then_some(())
    };
    until("the leader's internal entries are applied", has_all);
    // Once a replica's state machine has been detected as slow, that replica no longer delays the
    // other replicas.
    assert_eq!(
        outcome(test_cluster.at(leader).propose("slow".into())),
        Ok(1)
    );
    until("the slow command is applied", has_all);
    assert_eq!(
        outcome(test_cluster.at(leader).propose("slow".into())),
        Ok(2)
    );
    for count in 3..=30 {
        assert_eq!(
            outcome(test_cluster.at(leader).propose("more".into())),
            Ok(count)
        );
    }
    let count = outcome(test_cluster.at(slow).read(|journal| journal.commands.len()));
    assert_eq!(count, Ok(30));
}

#[test]
fn read_at_least_sees_write_on_any_replica() {
    let test_cluster = TestCluster::stable(3);
    let (leader, follower) = (test_cluster.leader(), test_cluster.follower());
    for number in 1..=50 {
        outcome(test_cluster.at(leader).propose(format!("{number}").into()))
            .expect("proposal should succeed");
        let token = test_cluster.at(leader).status().applied;
        let read = test_cluster
            .at(follower)
            .read_at_least(token, |journal| journal.commands.len());
        assert_eq!(outcome(read), Ok(number));
    }
    let index = test_cluster.at(leader).status().last + 1_000;
    let error = outcome(test_cluster.at(follower).read_at_least(index, |_| ()));
    assert_eq!(error, Err(ReadError::NotReached { index }));
}

#[test]
fn any_replica_can_query_the_leader() {
    let mut test_cluster = TestCluster::new(3);
    let (leader, follower) = (test_cluster.leader(), test_cluster.follower());
    let term = test_cluster.at(leader).status().term;
    for asks in [leader, follower] {
        let answer = outcome(test_cluster.at(asks).query_leader("who leads"));
        assert_eq!(
            answer,
            Ok(format!("{asks} asks who leads in term {term}").into())
        );
    }
    let (bytes, bytes_max) = ((16 << 10) + 1, 16 << 10);
    let too_long = outcome(test_cluster.at(leader).query_leader(vec![0; bytes]));
    assert_eq!(too_long, Err(ReadError::TooLong { bytes, bytes_max }));

    test_cluster.kill(leader);
    // The query is first sent to the failed leader.
    let answer = outcome(test_cluster.at(follower).query_leader("who leads"))
        .expect("query should be retried");
    assert!(!answer.ends_with(format!("in term {term}").as_bytes()));
}

/// A follower normally learns the commit index from the next heartbeat, but `read_at_least` makes
/// the follower request the commit index immediately.
#[test]
fn read_at_least_does_not_wait_for_heartbeat() {
    let test_cluster = TestCluster::new(3);
    let (leader, follower) = (test_cluster.leader(), test_cluster.follower());
    let quiet = Timing {
        heartbeat: 10 * crate::common::TIMEOUT,
        election: 100 * crate::common::TIMEOUT,
    };
    for replica in test_cluster.running() {
        outcome(replica.set_timing(quiet)).expect("timing should be valid");
    }
    for number in 1..=10 {
        outcome(test_cluster.at(leader).propose("x".into())).expect("proposal should succeed");
        let token = test_cluster.at(leader).status().applied;
        let read = test_cluster
            .at(follower)
            .read_at_least(token, |journal| journal.commands.len());
        assert_eq!(outcome(read), Ok(number));
    }
}

#[test]
fn stale_read_reports_time_since_last_contact() {
    let mut test_cluster = TestCluster::new(3);
    let (leader, follower) = (test_cluster.leader(), test_cluster.follower());
    outcome(test_cluster.at(leader).propose("x".into())).expect("proposal should succeed");
    let token = test_cluster.at(leader).status().applied;
    outcome(test_cluster.at(follower).read_at_least(token, |_| ()))
        .expect("follower should apply the write");
    let stale = || {
        outcome(
            test_cluster
                .at(follower)
                .read_stale(|journal| journal.commands.len()),
        )
    };
    let fresh = stale().expect("read should succeed");
    assert_eq!(fresh.value, 1);
    assert!(fresh.applied >= token);
    let others = [1, 2, 3].into_iter().filter(|id| *id != follower);
    others.for_each(|id| test_cluster.kill(id));
    let alone = until("the follower is out of contact", || {
        let read = outcome(
            test_cluster
                .at(follower)
                .read_stale(|journal| journal.commands.len()),
        );
        let read = read.expect("stale read should not need a quorum");
        (read.out_of_contact > Duration::from_millis(300)).then_some(read)
    });
    assert_eq!(alone.value, 1);
    test_cluster.kill(follower);
    test_cluster.start(follower);
    let restarted =
        outcome(test_cluster.at(follower).read_stale(|_| ())).expect("read should succeed");
    assert_eq!(restarted.out_of_contact, Duration::MAX);
}

/// With a lease, the leader skips the round of heartbeats, so unresponsive followers do not delay a
/// read.
#[test]
fn lease_read_needs_no_round_trip() {
    let (longest, drift) = (Duration::from_secs(2), Duration::from_millis(1));
    let slow = Timing {
        heartbeat: Duration::from_millis(20),
        election: Duration::from_secs(2),
    };
    let leases = |builder: Builder<Journal>| {
        let builder = builder.timing(slow).options(|options| {
            (options.lease_duration, options.clock_drift) = (Some(longest), drift)
        });
        builder.options(|options| options.timeout = Duration::from_secs(20))
    };
    let mut test_cluster = TestCluster::with(3, leases);
    let leader = until("a leader", || {
        let mut running = test_cluster.running();
        let leader =
            running.find(|replica| replica.status().state == little_raft::status::State::Leader);
        leader.map(|replica| replica.id().0)
    });
    outcome(test_cluster.at(leader).propose("x".into())).expect("proposal should succeed");
    until("all followers have granted the lease", || {
        let applied = |id| test_cluster.at(id).status().applied;
        let all = [1, 2, 3].map(applied);
        (all == [all[0]; 3]).then_some(())
    });
    let others = [1, 2, 3].into_iter().filter(|id| *id != leader);
    others.for_each(|id| test_cluster.kill(id));
    let read = outcome(
        test_cluster
            .at(leader)
            .read(|journal| journal.commands.len()),
    );
    assert_eq!(read, Ok(1));
}

#[test]
fn read_after_blocked_command_times_out() {
    let machine = Journal::default();
    let (hangs, is_stuck) = (machine.stuck.clone(), machine.is_stuck.clone());
    hangs.store(true, Ordering::SeqCst);
    let mut test_cluster = TestCluster::new(1);
    test_cluster.kill(1);
    let soon = |builder: Builder<Journal>| {
        builder.options(|options| options.timeout = Duration::from_millis(500))
    };
    test_cluster.start_with(1, machine, soon);
    let stuck = test_cluster.at(1).propose("stuck".into());
    until("the state machine is blocked", || {
        is_stuck.load(Ordering::SeqCst).then_some(())
    });
    let read = outcome(test_cluster.at(1).read(|journal| journal.commands.len()));
    assert_eq!(read, Err(ReadError::MachineBusy));
    assert_eq!(
        outcome(stuck),
        Err(ProposeError::Unknown(UnknownCause::Timeout))
    );
    hangs.store(false, Ordering::SeqCst);
    assert_eq!(outcome(test_cluster.at(1).propose("on".into())), Ok(2));
}

/// A link that drops only the entries sent to one replica.
struct Starving {
    link: Box<dyn Cluster>,
    starved: Arc<AtomicU64>,
}

impl Cluster for Starving {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.link.start(inbox)
    }

    fn send(&self, to: &str, message: Box<Message>) {
        let is_lost =
            matches!(&message.body, Body::AppendEntries(append) if !append.entries.is_empty());
        if message.to.0 != self.starved.load(Ordering::SeqCst) || !is_lost {
            self.link.send(to, message);
        }
    }

    fn max_message_bytes(&self) -> usize {
        self.link.max_message_bytes()
    }
}

/// The replica receives heartbeats and the read index, but never the entries up to that index.
#[test]
fn p40_read_times_out_if_entries_never_arrive() {
    let soon = Duration::from_millis(500);
    let starved = Arc::new(AtomicU64::new(0));
    let mut test_cluster = TestCluster::new(0);
    test_cluster.storages = (0..3).map(|_| MemoryStorage::new()).collect();
    test_cluster.replicas = vec![None, None, None];
    for id in 1..=3 {
        let link = Box::new(test_cluster.hub.link(id));
        let cluster = Starving {
            link,
            starved: starved.clone(),
        };
        let builder = test_cluster
            .builder(id)
            .cluster(cluster)
            .options(|options| options.timeout = soon);
        let replica = builder
            .start(Journal::default)
            .expect("replica should start");
        test_cluster.replicas[id as usize - 1] = Some(replica);
    }
    let (leader, follower) = (test_cluster.leader(), test_cluster.follower());
    starved.store(follower, Ordering::SeqCst);
    outcome(test_cluster.at(leader).propose("x".into())).expect("a majority should have the entry");
    let read = outcome(
        test_cluster
            .at(follower)
            .read(|journal| journal.commands.len()),
    );
    assert!(
        matches!(read, Err(ReadError::NotReached { .. })),
        "{read:?}"
    );
    starved.store(0, Ordering::SeqCst);
    let read = outcome(
        test_cluster
            .at(follower)
            .read(|journal| journal.commands.len()),
    );
    assert_eq!(read, Ok(1));
}
