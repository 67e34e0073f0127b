//! Panics, blocking calls, reentrancy and overload on a replica's threads.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{io, thread};

use littleraft::config::Timing;
use littleraft::disk::{Disk, MemoryDisk};
use littleraft::error::{ProposeError, ReadError, StopReason, Unavailable, UnknownCause};
use littleraft::membership::ReplicaId;
use littleraft::request::ProposeOptions;
use littleraft::status::{State, Status};
use littleraft::transport::{Cluster, Inbox, Message};
use littleraft::{Pending, Replica};
use littleraft_core::message::Body;

use crate::common::faulty_disk::FaultyDisk;
use crate::common::{
    Journal, TIMEOUT, TestCluster, check_term, check_without_stall, outcome, test_builder,
    test_config, timing, until,
};

#[test]
fn slow_command_does_not_cause_election() {
    check_without_stall(apply_slow_command);
}

fn apply_slow_command() -> Result<(), String> {
    let mut test_cluster = TestCluster::new(0);
    test_cluster.disks = (0..3).map(|_| MemoryDisk::new()).collect();
    test_cluster.replicas = vec![None, None, None];
    for id in 1..=3 {
        let machine = Journal {
            slow: Duration::from_secs(2),
            ..Journal::default()
        };
        test_cluster.start_with(id, machine, |builder| builder);
    }
    let leader = test_cluster.leader();
    let term = test_cluster.at(leader).status().term;
    let slow = test_cluster.at(leader).propose("slow".into());
    let committed = test_cluster.at(leader).status().committed;
    let behind = test_cluster.at(leader).propose("behind".into());
    until("an entry is committed but not applied", || {
        let status = test_cluster.at(leader).status();
        (status.committed > committed).then_some(())
    });
    assert_eq!(outcome(slow), Ok(1));
    assert_eq!(outcome(behind), Ok(2));
    for replica in test_cluster.running() {
        check_term(replica, term)?;
    }
    Ok(())
}

/// Such a read would deadlock.
#[test]
fn blocking_wait_inside_read_panics() {
    let test_cluster = TestCluster::new(1);
    test_cluster.leader();
    let replica = test_cluster.at(1).clone();
    let waits = move |_: &Journal| replica.propose("never".into()).wait().is_ok();
    assert_eq!(
        outcome(test_cluster.at(1).read(waits)),
        Err(ReadError::Panicked)
    );
    assert!(outcome(test_cluster.at(1).propose("after".into())).is_ok());
}

#[test]
fn panicking_command_stops_replica_and_fails_requests() {
    let test_cluster = TestCluster::new(1);
    test_cluster.leader();
    let before = outcome(test_cluster.at(1).propose("fine".into()));
    assert_eq!(before, Ok(1));
    let status = until("all entries are applied", || {
        let status = test_cluster.at(1).status();
        (status.applied == status.last_index).then_some(status)
    });
    let pending = test_cluster.at(1).propose("panic".into());
    assert_eq!(
        outcome(pending),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    let reason = until("the replica stops", || test_cluster.at(1).status().stopped);
    let (index, text) = (status.applied + 1, "injected panic".into());
    assert_eq!(reason, StopReason::Command { index, text });
    assert_eq!(
        outcome(test_cluster.at(1).propose("late".into())),
        Err(Unavailable::Stopped.into())
    );
    assert_eq!(
        outcome(test_cluster.at(1).read(|_| ())),
        Err(Unavailable::Stopped.into())
    );
    assert_eq!(
        outcome(test_cluster.at(1).read_stale(|_| ())).map(|stale| stale.value),
        Err(Unavailable::Stopped.into())
    );
}

#[test]
fn panicking_read_does_not_stop_replica() {
    let test_cluster = TestCluster::new(1);
    let pending = test_cluster
        .at(1)
        .read(|_| -> u8 { panic!("injected panic") });
    assert_eq!(outcome(pending), Err(ReadError::Panicked));
    assert_eq!(outcome(test_cluster.at(1).propose("on".into())), Ok(1));
}

#[test]
fn proposal_from_inside_read_completes() {
    let test_cluster = TestCluster::new(1);
    let replica = test_cluster.at(1).clone();
    let pending = outcome(
        test_cluster
            .at(1)
            .read(move |_| replica.propose("inner".into())),
    )
    .expect("read should succeed");
    assert_eq!(outcome(pending), Ok(1));
}

#[test]
fn replica_can_be_stopped_from_inside_read() {
    let test_cluster = TestCluster::new(1);
    let replica = test_cluster.at(1).clone();
    let stopping = outcome(test_cluster.at(1).read(move |_| replica.stop()));
    assert_eq!(outcome(stopping.expect("read should succeed")), Ok(()));
    let reason = until("the replica stops", || test_cluster.at(1).status().stopped);
    assert_eq!(reason, StopReason::Requested);
    assert_eq!(outcome(test_cluster.at(1).stop()), Ok(()), "again");
}

#[test]
fn stale_reads_beyond_limit_are_rejected() {
    assert_reads_are_limited(|replica| replica.read_stale(|journal| journal.commands.len()));
}

#[test]
fn reads_beyond_limit_are_rejected() {
    assert_reads_are_limited(|replica| replica.read(|journal| journal.commands.len()));
}

/// Asserts that the number of queued reads is limited. The state machine is blocked while applying
/// a command, so no read is served.
fn assert_reads_are_limited<T>(read: impl Fn(&Replica<Journal>) -> Pending<T, ReadError>) {
    let test_cluster = TestCluster::new(0);
    let machine = Journal::default();
    let (stuck, is_stuck) = (machine.stuck.clone(), machine.is_stuck.clone());
    let replica = test_builder::<Journal>(1)
        .members([(1, "")])
        .timing(timing())
        .disk(MemoryDisk::new())
        .cluster(test_cluster.hub.link(1))
        .start(crate::common::prepared(machine))
        .expect("replica should start");
    stuck.store(true, Ordering::SeqCst);
    let holds_up = replica.propose("stuck".into());
    until("the state machine is blocked", || {
        is_stuck.load(Ordering::SeqCst).then_some(())
    });

    let mut reads = Vec::new();
    let rejected = loop {
        reads.extend((0..1_000).map(|_| read(&replica)));
        // The rejection of this proposal shows that the preceding reads have been processed.
        let impossible = ProposeOptions::new().in_term(u64::MAX);
        outcome(replica.propose_with("".into(), impossible))
            .expect_err("a proposal for another term should fail");
        if reads.last().is_some_and(Pending::is_ready) {
            break reads.pop().expect("list should not be empty");
        }
        assert!(reads.len() < 200_000, "the read queue is unbounded");
    };
    assert_eq!(outcome(rejected).err(), Some(Unavailable::Busy.into()));

    stuck.store(false, Ordering::SeqCst);
    assert_eq!(outcome(holds_up), Ok(1));
    reads.retain(|read| !read.is_ready());
    for read in reads {
        outcome(read)
            .map(drop)
            .expect("queued read should eventually succeed");
    }
}

/// A follower's apply thread must report its progress to the core, even though no client is waiting
/// for the applied entries. Otherwise, the core would stop passing committed entries to the apply
/// thread.
#[test]
fn continuous_stale_reads_do_not_starve_apply() {
    let test_cluster = TestCluster::new(3);
    let leader = test_cluster.at(test_cluster.leader());
    let mut replicas = test_cluster.running();
    let follower = replicas.find(|replica| replica.id() != leader.id());
    let follower = follower.expect("a follower should exist");
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while !is_over.load(Ordering::SeqCst) {
                    let slow = |_: &Journal| thread::sleep(Duration::from_millis(2));
                    outcome(follower.read_stale(slow)).expect("read should succeed");
                }
            });
        }
        let started_at = Instant::now();
        for _ in 0..50 {
            outcome(leader.propose("on".into())).expect("proposal should succeed");
            thread::sleep(Duration::from_millis(1));
        }
        let last = leader.status().applied;
        while follower.status().applied < last && started_at.elapsed() < TIMEOUT {
            thread::sleep(Duration::from_millis(5));
        }
        is_over.store(true, Ordering::SeqCst);
        assert_eq!(follower.status().applied, last);
    });
}

#[test]
fn oversized_command_is_rejected() {
    let test_cluster = TestCluster::new(1);
    let huge = outcome(test_cluster.at(1).propose(vec![0; 8 << 20].into()));
    let Err(ProposeError::TooLarge { max_bytes, .. }) = huge else {
        panic!("{huge:?}")
    };
    let bytes = max_bytes + 1;
    let rejected = outcome(test_cluster.at(1).propose(vec![0; bytes].into()));
    assert_eq!(rejected, Err(ProposeError::TooLarge { bytes, max_bytes }));
    assert_eq!(
        outcome(test_cluster.at(1).propose(vec![b'x'; max_bytes].into())),
        Ok(1)
    );
}

#[test]
fn partitioned_leader_limits_uncommitted_bytes() {
    let max_bytes = 10_000;
    let test_cluster = TestCluster::with(3, |builder| {
        builder.config(test_config(|config| config.uncommitted_bytes = max_bytes))
    });
    let leader = test_cluster.leader();
    test_cluster.hub.isolate(leader);
    let _taken = test_cluster
        .at(leader)
        .propose(vec![b'x'; max_bytes].into());
    let rejected = outcome(test_cluster.at(leader).propose("one more".into()));
    assert_eq!(rejected, Err(Unavailable::Busy.into()));
}

#[test]
fn stop_fails_pending_requests_with_accurate_outcomes() {
    let test_cluster = TestCluster::with_elections(3, |builder| builder);
    let leader = test_cluster.leader();
    test_cluster.hub.isolate(leader);
    let in_the_log = test_cluster.at(leader).propose("in the log".into());
    until("the leader steps down", || {
        test_cluster
            .at(leader)
            .status()
            .leader
            .is_none()
            .then_some(())
    });
    let parked = test_cluster.at(leader).propose("parked".into());
    let read = test_cluster.at(leader).read(|_| ());
    assert_eq!(outcome(test_cluster.at(leader).stop()), Ok(()));
    assert_eq!(
        outcome(in_the_log),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    assert_eq!(outcome(parked), Err(Unavailable::Stopped.into()));
    assert_eq!(outcome(read), Err(Unavailable::Stopped.into()));
    assert_eq!(
        test_cluster.at(leader).status().stopped,
        Some(StopReason::Requested)
    );
}

/// A follower stores an entry, but its acknowledgment never reaches the old leader. When a new
/// leader commits the entry, the proposer must still receive the response.
#[test]
fn p54_entry_committed_by_new_leader_gets_response() {
    let test_cluster = TestCluster::with_elections(3, |builder| builder);
    let old = test_cluster.leader();
    // Use a long election timeout, so that the leader does not step down before a follower has
    // received the next entry.
    let patient = Timing {
        election: Duration::from_secs(2),
        ..timing()
    };
    outcome(test_cluster.at(old).set_timing(patient)).expect("timing should be valid");
    let old = test_cluster.leader();
    // After this proposal, the leader has a match index for at least one follower.
    assert_eq!(outcome(test_cluster.at(old).propose("first".into())), Ok(1));
    let others = (1..=3).filter(|id| *id != old);
    others.for_each(|id| test_cluster.hub.cut(id, old));
    let before = test_cluster.at(old).status().last_index;
    let options = littleraft::request::ProposeOptions::new().timeout(Duration::MAX);
    let kept = test_cluster.at(old).propose_with("kept".into(), options);
    until("a follower has the entry", || {
        let lasts = test_cluster
            .running()
            .map(|replica| replica.status().last_index);
        (lasts.filter(|last| *last > before).count() >= 2).then_some(())
    });
    another_leader(&test_cluster, old);
    test_cluster.hub.heal();
    assert_eq!(crate::common::response(kept), Ok(2));
}

fn another_leader(test_cluster: &TestCluster, old: u64) -> u64 {
    until("another leader", || {
        let mut leaders = test_cluster.running().map(Replica::status);
        let is_other = |status: &Status| status.state == State::Leader && status.id.0 != old;
        leaders.find(is_other).map(|status| status.id.0)
    })
}

#[test]
fn forwarded_proposals_each_get_their_own_response() {
    let test_cluster = TestCluster::new(3);
    let leader = test_cluster.leader();
    let threads: Vec<_> = (1..=3)
        .flat_map(|id| [id, id])
        .map(|id| {
            let replica = test_cluster.at(id).clone();
            thread::spawn(move || -> Vec<usize> {
                let pendings: Vec<_> = (0..500)
                    .map(|i| replica.propose(format!("{id} {i}").into()))
                    .collect();
                let ended = pendings.into_iter().map(outcome);
                ended
                    .map(|answer| answer.expect("proposal should succeed"))
                    .collect()
            })
        })
        .collect();
    let mut answers: Vec<usize> = threads
        .into_iter()
        .flat_map(|thread| thread.join().expect("thread should not panic"))
        .collect();
    answers.sort_unstable();
    assert_eq!(answers, (1..=3000).collect::<Vec<_>>());
    assert_eq!(test_cluster.leader(), leader);
}

#[test]
fn p60_full_disk_rejects_proposals_and_recovers() {
    let disk = FaultyDisk::in_memory();
    let test_cluster = TestCluster::with(1, |builder| builder.disk(disk.clone()));
    let replica = test_cluster.at(1);
    assert_eq!(outcome(replica.propose("1".into())), Ok(1));
    until("the second segment is preallocated", || {
        disk.device(Path::new("little-raft-1/0000000000000002.wal"))
    });
    disk.fill();
    let mut count = outcome(replica.propose(vec![0; 1 << 20].into()))
        .expect("the entry should fit in the reserved space");
    // The log detects the full disk in the background, when it preallocates the third segment.
    let error = until("a proposal is rejected", || {
        let result = outcome(replica.propose("3".into()));
        count += usize::from(result.is_ok());
        result.err()
    });
    assert_eq!(error, Unavailable::DiskFull.into());
    assert_eq!(
        outcome(replica.read(|journal| journal.commands.len())),
        Ok(count)
    );
    disk.free_space();
    until("proposals succeed again", || {
        outcome(test_cluster.at(1).propose("4".into())).ok()
    });
}

#[test]
fn log_failure_stops_replica_with_reason() {
    let disk = FaultyDisk::in_memory();
    let test_cluster = TestCluster::with(1, |builder| builder.disk(disk.clone()));
    assert_eq!(outcome(test_cluster.at(1).propose("1".into())), Ok(1));
    disk.fail_appends();
    assert_eq!(
        outcome(test_cluster.at(1).propose("2".into())),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    let reason = until("the replica stops", || test_cluster.at(1).status().stopped);
    assert!(matches!(reason, StopReason::Storage(_)), "{reason}");
    assert!(reason.is_failure());
}

#[test]
fn failed_append_on_log_thread_stops_replica() {
    let test_cluster = TestCluster::new(0);
    let disk = FaultyDisk::in_memory();
    let replica = test_builder::<Journal>(1)
        .members([(1, "")])
        .timing(timing())
        .disk(disk.clone())
        .cluster(test_cluster.hub.link(1))
        .start(Journal::default)
        .expect("replica should start");
    assert_eq!(outcome(replica.propose("1".into())), Ok(1));
    disk.fail_appends();
    let lost = outcome(replica.propose("2".into()));
    assert_eq!(lost, Err(ProposeError::Unknown(UnknownCause::Stopped)));
    let reason = until("the replica stops", || replica.status().stopped);
    assert!(matches!(reason, StopReason::Storage(_)), "{reason}");
}

#[test]
fn abandoned_pending_does_not_delay_others() {
    let test_cluster = TestCluster::new(3);
    let leader = test_cluster.leader();
    drop(test_cluster.at(leader).propose("dropped".into()));
    let pending = test_cluster.at(leader).propose("late".into());
    let pending = match pending.wait_timeout(Duration::from_nanos(1)) {
        Ok(outcome) => return assert_eq!(outcome, Ok(2)),
        Err(pending) => pending,
    };
    assert_eq!(outcome(pending), Ok(2));
}

/// Bootstraps a cluster of three, and restarts only its first member, on this transport.
fn restart_without_peers(transport: impl Cluster) -> Replica<Journal> {
    let mut test_cluster = TestCluster::with_elections(3, |builder| builder);
    (1..=3).for_each(|id| test_cluster.kill(id));
    let builder = test_cluster.builder(1).cluster(transport);
    builder
        .start(Journal::default)
        .expect("replica should start")
}

/// A transport that calls the replica from inside `send`, which would deadlock if a lock were held.
struct Reentrant {
    inbox: Option<Inbox>,
    replica: Arc<Mutex<Option<Replica<Journal>>>>,
    called: std::sync::mpsc::Sender<usize>,
}

impl Cluster for Reentrant {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.inbox = Some(inbox);
        Ok(())
    }

    fn send(&self, to: &str, message: Box<Message>) {
        let inbox = self.inbox.as_ref().expect("transport should be started");
        inbox.unreachable(to, "injected");
        inbox.deliver(message);
        let replica = self
            .replica
            .lock()
            .expect("lock should not be poisoned")
            .clone();
        if let Some(replica) = replica {
            drop(replica.propose("from inside".into()));
            drop(replica.read(|_| ()));
            let _ = self.called.send(replica.status().last_index as usize);
        }
    }

    fn max_message_bytes(&self) -> usize {
        1 << 20
    }
}

#[test]
fn no_lock_is_held_while_sending() {
    let _watchdog = crate::common::Watchdog::new();
    let (called, calls) = channel();
    let shared = Arc::new(Mutex::new(None));
    let cluster = Reentrant {
        inbox: None,
        replica: shared.clone(),
        called,
    };
    let replica = restart_without_peers(cluster);
    *shared.lock().expect("lock should not be poisoned") = Some(replica.clone());
    // The replica campaigns forever, because no other replica responds.
    for _ in 0..10 {
        calls
            .recv_timeout(TIMEOUT)
            .expect("reentrant send should return");
    }
    *shared.lock().expect("lock should not be poisoned") = None;
    assert_eq!(outcome(replica.stop()), Ok(()));
}

/// A transport that records outgoing messages. Once `armed` is set, the transport panics on each
/// send instead.
struct Panicking {
    inbox: Arc<Mutex<Option<Inbox>>>,
    armed: Arc<AtomicBool>,
    sent: Sender<Box<Message>>,
}

impl Cluster for Panicking {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        *self.inbox.lock().expect("lock should not be poisoned") = Some(inbox);
        Ok(())
    }

    fn send(&self, _: &str, message: Box<Message>) {
        assert!(!self.armed.load(Ordering::SeqCst), "injected panic");
        let _ = self.sent.send(message);
    }

    fn max_message_bytes(&self) -> usize {
        1 << 20
    }
}

#[test]
fn panic_in_send_stops_replica_without_reaching_callers() {
    let _watchdog = crate::common::Watchdog::new();
    let (sent, messages) = channel();
    let (inbox, armed) = (Arc::new(Mutex::new(None)), Arc::new(AtomicBool::new(false)));
    let cluster = Panicking {
        inbox: inbox.clone(),
        armed: armed.clone(),
        sent,
    };
    let replica = restart_without_peers(cluster);
    let parked = replica.propose("waits for a leader".into());
    // The replica sends a message to a peer. The test sends it back as if it came from that peer,
    // which forces the replica to respond.
    let mut request = messages
        .recv_timeout(TIMEOUT)
        .expect("replica should contact its peers");
    (request.from, request.to) = (request.to, request.from);
    armed.store(true, Ordering::SeqCst);
    let inbox = inbox
        .lock()
        .expect("lock should not be poisoned")
        .take()
        .expect("transport should be started");
    inbox.deliver(request);
    let reason = until("the replica stops", || replica.status().stopped);
    assert_eq!(reason, StopReason::Panic("injected panic".into()));
    assert_eq!(outcome(parked), Err(Unavailable::Stopped.into()));
    let late = outcome(replica.propose("late".into()));
    assert_eq!(late, Err(Unavailable::Stopped.into()));
    // Other replicas in the process are unaffected.
    let test_cluster = TestCluster::new(1);
    assert_eq!(outcome(test_cluster.at(1).propose("on".into())), Ok(1));
}

/// A transport that records the sequence number of every outgoing append, by recipient.
struct Recording {
    link: Box<dyn Cluster>,
    numbers: Arc<Mutex<BTreeMap<ReplicaId, Vec<u64>>>>,
}

impl Cluster for Recording {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.link.start(inbox)
    }

    fn send(&self, to: &str, message: Box<Message>) {
        if let Body::AppendEntries(append) = &message.body {
            let mut numbers = self.numbers.lock().expect("lock should not be poisoned");
            numbers
                .entry(message.to.replica)
                .or_default()
                .push(append.stamp.number);
        }
        self.link.send(to, message);
    }

    fn max_message_bytes(&self) -> usize {
        self.link.max_message_bytes()
    }
}

#[test]
fn messages_are_sent_in_order() {
    let mut test_cluster = TestCluster::new(0);
    test_cluster.disks = (0..3).map(|_| MemoryDisk::new()).collect();
    test_cluster.replicas = vec![None, None, None];
    let all = [(); 3].map(|()| Arc::new(Mutex::new(BTreeMap::new())));
    for (id, numbers) in (1..=3).zip(&all) {
        let hub = test_cluster.hub.clone();
        test_cluster.start_with(id, Journal::default(), |builder| {
            builder.cluster(Recording {
                link: Box::new(hub.link(id)),
                numbers: numbers.clone(),
            })
        });
    }
    test_cluster.disable_elections();
    let leader = test_cluster.leader();
    // Discard the messages of any earlier term.
    all[leader as usize - 1]
        .lock()
        .expect("lock should not be poisoned")
        .clear();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..200 {
                    let replica = test_cluster.at(leader);
                    let (proposed, read) = (replica.propose("x".into()), replica.read(|_| ()));
                    outcome(proposed).expect("proposal should succeed");
                    outcome(read).expect("read should succeed");
                }
            });
        }
    });
    let numbers = all[leader as usize - 1]
        .lock()
        .expect("lock should not be poisoned")
        .clone();
    assert_eq!(numbers.len(), 2);
    for (peer, numbers) in numbers {
        assert!(numbers.len() > 200, "{peer}: only {}", numbers.len());
        let disorder = numbers.windows(2).find(|pair| pair[0] >= pair[1]);
        assert_eq!(disorder, None, "to {peer}");
    }
}

#[test]
fn stuck_state_machine_blocks_neither_status_nor_other_replicas() {
    check_without_stall(write_with_stuck_follower);
}

fn write_with_stuck_follower() -> Result<(), String> {
    let mut test_cluster = TestCluster::new(0);
    test_cluster.disks = (0..3).map(|_| MemoryDisk::new()).collect();
    test_cluster.replicas = vec![None, None, None];
    let machines = [(); 3].map(|()| Journal::default());
    let switches = [0, 1, 2].map(|i: usize| machines[i].stuck.clone());
    let signs = [0, 1, 2].map(|i: usize| machines[i].is_stuck.clone());
    let disks = test_cluster.disks.clone();
    for (id, machine) in (1..=3).zip(machines) {
        let disk = disks[id as usize - 1].clone();
        test_cluster.start_with(id, machine, |builder| builder.disk(disk.clone()));
    }
    let (leader, follower) = (test_cluster.leader(), test_cluster.follower());
    let stuck = &switches[follower as usize - 1];
    // First wait until the leader has appended its internal entries, which are not passed to the
    // state machine.
    until("the follower has applied all entries", || {
        let status = test_cluster.at(follower).status();
        (status.applied > 0 && status.applied == test_cluster.at(leader).status().last_index)
            .then_some(())
    });
    stuck.store(true, Ordering::SeqCst);
    let held_up = thread::spawn({
        let leader = test_cluster.at(leader).clone();
        move || outcome(leader.propose("stuck".into()))
    });
    until("the state machine is blocked", || {
        let is_stuck = &signs[follower as usize - 1];
        is_stuck.load(Ordering::SeqCst).then_some(())
    });
    let started_at = Instant::now();
    let term = test_cluster.at(leader).status().term;
    while started_at.elapsed() < Duration::from_millis(600) {
        outcome(test_cluster.at(leader).propose("on".into())).expect("a majority should be up");
    }
    let status = test_cluster.at(follower).status();
    let last = test_cluster.at(leader).status().committed;
    assert!(status.applied < last, "the follower should be blocked");
    stuck.store(false, Ordering::SeqCst);
    assert_eq!(held_up.join().expect("thread should not panic"), Ok(1));
    until("the follower catches up", || {
        (test_cluster.at(follower).status().applied >= last).then_some(())
    });
    if (status.term, status.leader) == (term, Some(ReplicaId(leader))) {
        Ok(())
    } else {
        Err(format!("the follower lost its leader: {status:?}"))
    }
}
