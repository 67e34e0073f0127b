//! The apply worker, with scripted work.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Wake, Waker};
use std::time::UNIX_EPOCH;

use futures_util::FutureExt;
use littleraft_core::{Apply, Entry, EntryKind, HardState, LogId, MemberId, SnapshotMeta, Write};

use super::fixture::{Store, WorkerEnv, command, initial_snapshot_meta, outcome, snapshot_at};
use crate::Pending;
use crate::error::{
    FatalCause, FatalError, ProposeError, ReadError, StopReason, Unavailable, UnknownCause,
};
use crate::raw::Stager;
use crate::runtime::channel::Sender;
use crate::runtime::pending::Responder;
use crate::status::shared::SharedStatus;
use crate::storage::reconcile::reconcile;
use crate::workers::Report;
use crate::workers::apply::waiter::Waiter;
use crate::workers::apply::{ApplyWork, StateRead};
use crate::workers::calls::Call;

type Queue = Sender<ApplyWork<Store>>;

fn start() -> (WorkerEnv, Queue) {
    let env = WorkerEnv::new();
    let queue = env.spawn_applier(Store::default());
    (env, queue)
}

fn batch(entry: Entry) -> Apply {
    Apply::Entries(vec![[entry].into()])
}

/// Queues a batch, and returns the response to its last entry.
fn apply(queue: &Queue, batch: Apply) -> Pending<(), ProposeError> {
    let (responder, pending) = Responder::new();
    let waiter = (batch.last().unwrap(), Waiter::Response(responder));
    queue.send(ApplyWork::Entries(batch, [waiter].into()));
    pending
}

fn read<T: Send + 'static>(queue: &Queue, read: fn(&Store, u64) -> T) -> Pending<T, ReadError> {
    let (responder, pending) = Responder::new();
    queue.send(ApplyWork::Read(StateRead {
        is_stale: false,
        call: Call::closure("read"),
        index: 0,
        ticket: Some(responder.ticket()),
        run: Box::new(move |store, applied| {
            responder.send(Ok(read(store, applied)));
            None
        }),
    }));
    pending
}

fn install(env: &WorkerEnv, queue: &Queue, base: SnapshotMeta) {
    env.save_snapshot(&base, b"received".into());
    queue.send(ApplyWork::Install(base.into()));
}

fn write_log(env: &mut WorkerEnv, base: Option<SnapshotMeta>, entries: &[Entry]) {
    let hard_state = HardState { current_term: 1, ..HardState::default() };
    let write = Write { id: 1, hard_state, base: base.map(Box::new), entries: entries.into() };
    env.storage.append(&write).unwrap();
}

#[test]
fn corrupt_command_is_not_applied() {
    let (mut env, queue) = start();
    let corrupt = Entry { payload: "propose!".into(), ..command(1, "proposed") };
    drop(apply(&queue, batch(corrupt)));
    env.tasks.run();
    let [Report::Failed(StopReason::Failed(FatalError(FatalCause::Storage(text))))] =
        &env.reports.take_all()[..]
    else {
        panic!("applier should fail")
    };
    assert!(text.contains("at 1@1 does not match its checksum"), "{text}");
}

/// A restore may take minutes, so it never begins during shutdown. The read may depend on it.
#[test]
fn read_after_a_pending_snapshot_fails_at_shutdown() {
    let (mut env, queue) = start();
    let before = read(&queue, |_, applied| applied);
    install(&env, &queue, snapshot_at(9, 1));
    let after = read(&queue, |_, applied| applied);
    env.workers.status.record_stop(StopReason::Requested);
    env.workers.cancel();
    env.tasks.run();
    assert_eq!(outcome(before), Ok(0));
    assert_eq!(outcome(after), Err(Unavailable::Stopped.into()));
    assert_eq!(env.workers.status.get().applied, 0);
}

/// While a lagging replica applies entries from its stored log, a snapshot resets that log.
#[test]
fn snapshot_may_overtake_the_applier() {
    let (mut env, queue) = start();
    write_log(&mut env, Some(snapshot_at(9, 1)), &[]);
    let skipped = [Apply::Stored { first: 1, last: 3 }, batch(command(4, ""))]
        .map(|batch| apply(&queue, batch));
    let applied = read(&queue, |_, applied| applied);
    install(&env, &queue, snapshot_at(9, 1));
    env.tasks.run();
    for pending in skipped {
        assert_eq!(outcome(pending), Err(ProposeError::Unknown(UnknownCause::Snapshot)));
    }
    assert_eq!(outcome(applied), Ok(9));
}

/// The state has stored the effects of the first two entries, and its next timer is already due.
#[test]
fn replayed_wake_entry_does_not_fire_the_timer() {
    let mut env = WorkerEnv::new();
    let store = Store { applied_index: Some(2), deadline: Some(UNIX_EPOCH), ..Store::default() };
    let queue = env.spawn_applier(store);
    for index in 1..=3 {
        let wake = Entry { kind: EntryKind::Wake, ..command(index, "") };
        queue.send(ApplyWork::Entries(batch(wake), [].into()));
    }
    let fired_at = read(&queue, |store, _| store.fired_at.clone());
    env.tasks.run();
    assert_eq!(outcome(fired_at).unwrap(), [3]);
}

/// A waker that records the applied index when it is woken.
struct WakeProbe {
    status: Arc<SharedStatus>,
    applied: AtomicU64,
}

impl Wake for WakeProbe {
    fn wake(self: Arc<Self>) {
        self.applied.store(self.status.get().applied, Ordering::SeqCst);
    }
}

#[test]
fn applied_index_is_published_before_the_response() {
    let (mut env, queue) = start();
    let probe =
        Arc::new(WakeProbe { status: env.workers.status.clone(), applied: AtomicU64::new(0) });
    let waker = Waker::from(probe.clone());
    let mut pending = apply(&queue, batch(command(1, "")));
    assert!(pending.poll_unpin(&mut std::task::Context::from_waker(&waker)).is_pending());
    env.tasks.run();
    assert_eq!(probe.applied.load(Ordering::SeqCst), 1);
}

struct UnusedStager;

impl Stager for UnusedStager {
    fn stage(&self, _: LogId, _: &mut dyn io::Read) -> io::Result<Vec<u8>> {
        unreachable!("the test stores the snapshot itself")
    }
}

/// The two steps happen concurrently, and either may finish first.
#[test]
fn crash_between_installing_a_snapshot_and_resetting_the_log_is_not_corruption() {
    let mut env = WorkerEnv::new();
    env.storage.enter(1, 0, &initial_snapshot_meta(1, 3)).unwrap();
    let queue =
        env.spawn_applier(Store { stager: Some(Arc::new(UnusedStager)), ..Store::default() });
    install(&env, &queue, snapshot_at(5, 1));
    let store = read(&queue, |store, _| store.clone());
    env.tasks.run();
    let mut store = outcome(store).unwrap();
    let (applied, _) = reconcile(&mut store, &mut env.restart().storage).unwrap();
    assert_eq!(applied.position, LogId::new(5, 1));
    assert_eq!(store.data, b"received");
}

/// The replica crashes after it has stored a received snapshot, so its next start resets the log.
#[test]
fn log_reset_at_startup_keeps_the_vote_of_the_current_term() {
    let vote = Some(MemberId::new(2, 2));
    for (snapshot_term, expected) in [(1, (2, vote)), (2, (2, vote)), (3, (3, None))] {
        let mut env = WorkerEnv::new();
        env.storage.enter(1, 0, &initial_snapshot_meta(1, 3)).unwrap();
        let hard_state = HardState { current_term: 2, voted_for: vote, ..HardState::default() };
        env.storage.append(&Write { id: 1, hard_state, base: None, entries: [].into() }).unwrap();
        env.save_snapshot(&snapshot_at(5, snapshot_term), Vec::new());

        let mut env = env.restart();
        reconcile(&mut Store::default(), &mut env.storage).unwrap();
        let in_memory = env.storage.restored.clone();
        for log in [in_memory, env.restart().storage.restored] {
            assert_eq!(log.base.position, LogId::new(5, snapshot_term));
            assert_eq!((log.hard_state.current_term, log.hard_state.voted_for), expected);
        }
    }
}
