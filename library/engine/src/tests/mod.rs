//! Tests of the engine's guarantees and of the applier.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use littleraft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, InstallSnapshotReply, RequestVote,
    RequestVoteReply, SnapshotOutcome, Stamp,
};
use littleraft_core::{
    Apply, Codec, Config, Entry, EntryKind, Identity, Input, LogId, Member, MemberId, Membership,
    Message, Now, ReplicaId, Restored, SnapshotMeta, State, Timing, Write,
};

use super::*;
use crate::error::{ProposeError, ReadError, StopReason, Unavailable, UnknownCause};
use crate::memory_storage::MemoryStorage;
use crate::pending::{Pending, Responder};
use crate::raw::RawStateMachine;
use crate::storage::Storage;
use crate::time::after;

mod backpressure;
mod cluster;
mod digests;
mod events;
mod health;
mod identity;
mod journal;
mod member_changes;
mod node;
mod proposals;
mod reads;
mod requests;
mod sessions;
mod slow_network;
mod snapshots;
mod stores;
mod timers;
mod transfers;

pub(crate) struct Nothing;

use crate::{encoding::Encoding, raw::InMemory};
use bytes::Bytes;
impl RawStateMachine for Nothing {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &crate::Context) -> io::Result<()> {
        Ok(())
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }
}

/// The start time of the engines in these tests.
pub(crate) const START: Now = Now {
    monotonic: 1_000_000_000_000,
    wall: 0,
};

fn replicated(membership: Membership) -> Replicated<Nothing> {
    let at = SnapshotMeta {
        membership,
        ..SnapshotMeta::default()
    };
    Replicated::new(Nothing, at, Sessions::default(), 1)
}

/// Creates an engine that is limited to one pending read and 4,000 bytes of proposals.
pub(crate) fn engine(election: Duration) -> Engine<Nothing> {
    engine_of(election, 0)
}

/// Returns the configuration and the empty log of one of three voters.
fn initial_state(id: u64) -> (Config, Restored) {
    let initial_members = [(1, "a"), (2, "b"), (3, "c")].map(|(id, address)| Member {
        directory_id: Some(id),
        ..Member::voter(id, address)
    });
    let identity = Identity {
        cluster: 1,
        replica: ReplicaId(id),
        directory_id: id,
    };
    let config = Config::new(&identity, 1 << 32);
    let mut restored = Restored::default();
    restored.base.membership = Membership::initial(initial_members);
    (config, restored)
}

/// Creates an engine whose log contains `applied` entries, all of them applied.
fn engine_of(election: Duration, applied: u64) -> Engine<Nothing> {
    let (mut config, mut restored) = initial_state(1);
    config.timing = Timing {
        heartbeat: election / 2,
        election,
    };
    if applied > 0 {
        let entries = (1..=applied).map(|index| entry(LogId::new(index, 1)));
        restored.tail = entries.collect();
        restored.terms = vec![LogId::new(1, 1)];
        restored.last = applied;
        (restored.hard_state.term, restored.hard_state.committed) = (1, applied);
    }
    let limits = EngineConfig {
        max_proposal_bytes: 4_000,
        max_reads: 1,
        ..EngineConfig::default()
    };
    Engine::new(config, limits, restored, applied, [], START).expect("config should be valid")
}

fn entry(position: LogId) -> Entry {
    Entry {
        position,
        proposal: 0,
        kind: EntryKind::Command,
        time: 0,
        checksum: crc32c::crc32c(b"what was proposed"),
        payload: bytes::Bytes::from_static(b"what was proposed"),
    }
}

fn applier(membership: Membership, storage: &MemoryStorage) -> Applier<Nothing> {
    let limits = ApplierConfig {
        snapshot_entries: u64::MAX,
        snapshot_bytes: (usize::MAX, usize::MAX),
        ..ApplierConfig::default()
    };
    let (reader, snapshots) = (storage.reader(), storage.snapshots());
    Applier::new(
        1.into(),
        replicated(membership),
        limits,
        reader,
        snapshots,
        None,
    )
}

/// A leader without a majority cannot learn the outcome of its entries.
#[test]
fn uncommitted_proposal_times_out_as_unknown() {
    let mut engine = engine(Duration::from_secs(60));
    let now = Now {
        monotonic: engine.deadline().unwrap(),
        wall: 0,
    };
    lead(&mut engine, now);
    let (command, applied) = Responder::new();
    let (session, registered) = Responder::new();
    for (kind, waiter) in [
        (EntryKind::Command, Waiter::Response(command)),
        (EntryKind::Session, Waiter::Session(session)),
    ] {
        let proposal = Submission::new(kind, bytes::Bytes::new(), waiter);
        engine.handle(now, EngineInput::Propose(proposal));
    }
    engine.take_outputs(now).ended.wake_all();
    assert!(!applied.is_ready() && !registered.is_ready());

    let late = Now {
        monotonic: now.monotonic + EngineConfig::default().timeout.as_nanos() as u64,
        wall: 0,
    };
    assert!(
        engine.deadline().unwrap() <= late.monotonic,
        "the engine should wake at the timeout"
    );
    engine.wake(late);
    engine.take_outputs(late).ended.wake_all();
    assert!(applied.is_ready() && registered.is_ready());
    assert_eq!(
        applied.wait(),
        Err(ProposeError::Unknown(UnknownCause::Timeout))
    );
    assert_eq!(
        registered.wait(),
        Err(ProposeError::Unknown(UnknownCause::Timeout))
    );
}

/// The new leader's wall clock is an hour ahead of the old leader's.
#[test]
fn new_leader_continues_the_cluster_time() {
    const HOUR: u64 = 3_600_000_000_000;
    let at = |monotonic: u64| Now {
        monotonic,
        wall: 101 * HOUR + monotonic - START.monotonic,
    };
    let mut engine = engine(Duration::from_secs(60));
    let mut received = heartbeat();
    if let Body::AppendEntries(append) = &mut received.body {
        append.time = 100 * HOUR;
    }
    engine.handle(at(START.monotonic), EngineInput::message(received.into()));

    let now = at(engine.deadline().unwrap());
    lead(&mut engine, now);
    let (answer, _pending) = Responder::new();
    let proposal = Submission::command(bytes::Bytes::new(), answer);
    engine.handle(now, EngineInput::Propose(proposal));
    let write = engine
        .take_outputs(now)
        .write
        .expect("proposal should be appended")
        .write;
    let (time, passed) = (write.entries[0].time, now.monotonic - START.monotonic);
    let earliest = 100 * HOUR + passed;
    assert!(
        (earliest..=earliest + passed / 10).contains(&time),
        "{time}"
    );
}

/// Creates a read that returns the applied index.
fn read() -> (Box<dyn ReadTask<Nothing>>, Pending<u64, ReadError>) {
    let (answer, pending) = Responder::new();
    let read_fn = |_: &Nothing, applied| applied;
    (
        Box::new(crate::read::ClosureRead { read_fn, answer }),
        pending,
    )
}

/// On a slow link, confirming a read can take arbitrarily long.
#[test]
fn read_is_served_after_a_slow_read_index() {
    let mut engine = engine(Duration::from_secs(60));
    engine.handle(START, EngineInput::message(heartbeat().into()));
    let (task, pending) = read();
    engine.handle(START, EngineInput::Read(task));
    let sent = engine.take_outputs(START).messages;
    let number = sent.iter().find_map(|message| match message.body {
        Body::ReadIndex(number) => Some(number),
        _ => None,
    });
    let number = number.expect("read index should be requested");

    let late = Now {
        monotonic: START.monotonic + Duration::from_secs(4).as_nanos() as u64,
        wall: 0,
    };
    engine.wake(late);
    engine.take_outputs(late);
    let reply = Message {
        body: Body::ReadIndexReply { number, index: 0 },
        ..heartbeat()
    };
    engine.handle(late, EngineInput::message(reply.into()));
    let mut apply = engine.take_outputs(late).apply.into_iter();
    assert!(!pending.is_ready());
    assert!(apply.any(|work| matches!(work, ApplyWork::Read(_))));
}

#[test]
fn reads_beyond_the_limit_are_rejected() {
    let mut engine = engine(Duration::from_secs(60));
    let [first, second] = [read(), read()].map(|(task, pending)| {
        engine.handle(START, EngineInput::Read(task));
        pending
    });
    engine.take_outputs(START).ended.wake_all();
    assert!(second.is_ready() && !first.is_ready());
    assert_eq!(second.wait(), Err(Unavailable::Busy.into()));
    engine.stop(Unavailable::Stopped, false).wake_all();
    assert_eq!(first.wait(), Err(Unavailable::Stopped.into()));
}

/// Leader queries are limited by size as well as by count, because a few large ones could exhaust
/// memory.
#[test]
fn leader_queries_beyond_the_byte_limit_are_rejected() {
    let ask = |engine: &mut Engine<Nothing>, now: Now| {
        let (answer, pending) = Responder::new();
        engine.handle(now, EngineInput::Query(vec![0; 3_000].into(), answer));
        engine.take_outputs(now).ended.wake_all();
        pending
    };
    let mut engine = engine(Duration::from_secs(60));
    let [first, second] = [ask(&mut engine, START), ask(&mut engine, START)];
    assert!(second.is_ready() && !first.is_ready());
    assert_eq!(second.wait(), Err(Unavailable::Busy.into()));

    let late = Now {
        monotonic: after(START, EngineConfig::default().timeout),
        wall: 0,
    };
    engine.wake(late);
    engine.take_outputs(late).ended.wake_all();
    assert!(first.is_ready());
    assert!(!ask(&mut engine, late).is_ready());
}

/// If the newer snapshot is corrupt, the replica falls back to the older one and the log.
#[test]
fn log_is_retained_from_the_older_snapshot() {
    let mut engine = engine_of(Duration::from_secs(60), 20);
    let now = START;
    let mut saved = |index| log_begins_after(&mut engine, now, index);
    assert_eq!(saved(8), None, "one snapshot should not compact the log");
    assert_eq!(saved(12), Some(8));
    assert_eq!(saved(20), Some(12));
}

/// Saves a snapshot at `index`, and returns the log's new base index if it changes.
fn log_begins_after(engine: &mut Engine<Nothing>, now: Now, index: u64) -> Option<u64> {
    let base = SnapshotMeta {
        position: LogId::new(index, 1),
        membership: engine.raft().membership().clone(),
        ..SnapshotMeta::default()
    };
    engine.handle(now, EngineInput::SnapshotSaved(Ok(base)));
    let base = engine.take_outputs(now).write?.write.base?;
    Some(base.position.index)
}

/// A digest comparison is needed because the member's state may have changed while the member was
/// disconnected, even if no new commands were committed.
#[test]
fn returning_member_triggers_a_digest_comparison() {
    let mut engine = engine(Duration::from_secs(60));
    engine.compare_digests();
    let now = Now {
        monotonic: engine.deadline().unwrap(),
        wall: 0,
    };
    lead(&mut engine, now);
    reply_from_2(&mut engine, now, AppendOutcome::Matched(1));
    engine.take_outputs(now);
    let applied = Applied {
        index: 1,
        ..Applied::default()
    };
    engine.handle(now, EngineInput::Applied(applied));
    let now = seconds_after(now, 1);
    engine.wake(now);
    let write = engine
        .take_outputs(now)
        .write
        .expect("leader should append entries")
        .write;
    let mut kinds = write.entries.iter().map(|entry| entry.kind);
    assert!(kinds.any(|kind| kind == EntryKind::Digest));
}

/// If the log were compacted, a follower that is catching up from the log would need a snapshot
/// instead.
#[test]
fn log_is_retained_for_a_catching_up_follower() {
    let mut engine = engine_of(Duration::from_secs(60), 20);
    let now = Now {
        monotonic: engine.deadline().unwrap(),
        wall: 0,
    };
    lead(&mut engine, now);
    // Replica 3 has been unreachable for so long that the leader no longer retains log entries for
    // it.
    let now = seconds_after(now, 61);
    let reached = |engine: &mut Engine<Nothing>, index| {
        reply_from_2(engine, now, AppendOutcome::Matched(index));
    };
    reached(&mut engine, 5);
    log_begins_after(&mut engine, now, 8);
    assert_eq!(
        log_begins_after(&mut engine, now, 12),
        None,
        "replica 2 still needs the entries after 5"
    );
    reached(&mut engine, 20);
    assert_eq!(log_begins_after(&mut engine, now, 16), Some(12));
}

/// The log is retained because, after installing the snapshot, the follower needs the entries that
/// were appended during the transfer.
#[test]
fn log_is_retained_until_a_snapshot_stalls_for_a_minute() {
    let mut engine = engine_of(Duration::from_secs(60), 30);
    let now = Now {
        monotonic: engine.deadline().unwrap(),
        wall: 0,
    };
    lead(&mut engine, now);
    let now = seconds_after(now, 61);
    log_begins_after(&mut engine, now, 8);
    assert_eq!(log_begins_after(&mut engine, now, 12), Some(8));
    let (prev, hint) = (30, LogId::default());
    let lacks_all = AppendOutcome::Rejected { prev, hint };
    reply_from_2(&mut engine, now, lacks_all);
    // Replica 3 is unreachable, and replica 2 receives its snapshot very slowly.
    for (seconds, before, index) in [(0, 0, 16), (59, 100, 20), (118, 200, 24)] {
        let now = seconds_after(now, seconds);
        reply_from_2(&mut engine, now, AppendOutcome::Heartbeat);
        stored_by_2(&mut engine, now, before, before + 100);
        assert_eq!(log_begins_after(&mut engine, now, index), None);
    }
    // Replica 2 still answers heartbeats, but its snapshot makes no progress.
    let later = seconds_after(now, 177);
    reply_from_2(&mut engine, later, AppendOutcome::Heartbeat);
    stored_by_2(&mut engine, later, 300, 300);
    for (seconds, index, begin) in [(177, 26, None), (179, 28, Some(26))] {
        let now = seconds_after(now, seconds);
        reply_from_2(&mut engine, now, AppendOutcome::Heartbeat);
        assert_eq!(log_begins_after(&mut engine, now, index), begin);
    }
}

fn seconds_after(now: Now, seconds: u64) -> Now {
    Now {
        monotonic: now.monotonic + seconds * 1_000_000_000,
        ..now
    }
}

fn reply_from_2(engine: &mut Engine<Nothing>, now: Now, outcome: AppendOutcome) {
    let reply = Body::AppendEntriesReply(AppendEntriesReply {
        stamp: Stamp {
            number: 1,
            sent: now.monotonic,
            ..Stamp::default()
        },
        promise: 0,
        is_eligible_to_lead: true,
        is_slow: false,
        outcome,
    });
    engine.handle(now, EngineInput::message(from_2(engine, reply).into()));
}

/// Sends the next snapshot message to replica 2. The number of bytes that replica 2 has stored
/// grows from `before` to `bytes`.
fn stored_by_2(engine: &mut Engine<Nothing>, now: Now, before: u64, bytes: u64) {
    let base = SnapshotMeta {
        position: LogId::new(12, 1),
        ..SnapshotMeta::default()
    };
    let (sessions, view) = (bytes::Bytes::new(), Vec::new());
    let source = Source::made(base, 1, FullSnapshot { sessions, view });
    let label = source.label().clone();
    engine.take_outputs(now);
    let reading = match before {
        0 => SnapshotRead::Found(ChunkReader {
            label,
            offsets: channel().0,
        }),
        _ => SnapshotRead::Chunk(label.chunk(before, bytes::Bytes::new(), false).into()),
    };
    engine.handle(now, EngineInput::SnapshotRead(heartbeat().from, reading));
    let sent = engine.take_outputs(now).messages;
    let number = sent.iter().find_map(|message| match &message.body {
        Body::InstallSnapshot(chunk) => Some(chunk.number),
        _ => None,
    });
    let reply = Body::InstallSnapshotReply(InstallSnapshotReply {
        number: number.expect("snapshot message should be sent"),
        outcome: SnapshotOutcome::Stored(bytes),
    });
    engine.handle(now, EngineInput::message(from_2(engine, reply).into()));
}

/// Elects the engine with the vote of replica 2.
fn lead(engine: &mut Engine<Nothing>, now: Now) {
    engine.wake(now);
    while engine.raft().state() != State::Leader {
        let outputs = engine.take_outputs(now);
        let messages = outputs.messages.into_iter();
        for vote in messages.filter(|message| message.to == heartbeat().from) {
            if let Body::RequestVote(RequestVote { number, kind, .. }) = vote.body {
                let granted = true;
                let reply = Body::RequestVoteReply(RequestVoteReply {
                    number,
                    kind,
                    granted,
                    sent: 0,
                });
                engine.handle(now, EngineInput::message(from_2(engine, reply).into()));
            }
        }
        if let Some(write) = outputs.write {
            let flushed = Input::Synced(write.write.number);
            engine.handle(now, EngineInput::Raft(flushed));
        }
    }
    engine.take_outputs(now);
}

fn from_2(engine: &Engine<Nothing>, body: Body) -> Message {
    Message {
        term: engine.raft().term(),
        body,
        ..heartbeat()
    }
}

/// A command that no longer matches its checksum must never be applied.
#[test]
fn corrupt_command_is_not_applied() {
    let mut applier = applier(Membership::default(), &MemoryStorage::new());
    let rotten = Entry {
        payload: bytes::Bytes::from_static(b"what was propose!"),
        ..entry(LogId::new(1, 1))
    };
    let work = ApplyWork::Batch(Batch {
        apply: Apply::Entries(vec![[rotten].into()]),
        waiters: VecDeque::new(),
    });
    let ended = applier
        .run(work)
        .map(|_| ())
        .expect_err("corrupt command should be rejected");
    assert!(matches!(ended, StopReason::Storage(_)), "{ended}");
    let text = ended.to_string();
    assert!(
        text.contains("at 1@1 does not match its checksum"),
        "{text}"
    );
}

/// The read must fail because it may depend on the pending snapshot, and snapshots are never
/// installed during shutdown.
#[test]
fn read_after_a_pending_snapshot_fails_at_shutdown() {
    let mut applier = applier(Membership::default(), &MemoryStorage::new());
    let [(before, served), (behind, dropped)] = [read(), read()];
    let install = ApplyWork::Install(SnapshotMeta::default());
    let works = [ApplyWork::Read(before), install, ApplyWork::Read(behind)];
    applier
        .finish(works, || false)
        .expect("shutdown should succeed");
    assert_eq!(served.wait(), Ok(0));
    assert_eq!(dropped.wait(), Err(Unavailable::Stopped.into()));
}

/// While a lagging replica is applying entries from its stored log, it receives a snapshot that
/// resets the log.
#[test]
fn snapshot_may_overtake_the_applier() {
    let (mut storage, at) = (MemoryStorage::new(), LogId::new(9, 1));
    let mut applier = applier(Membership::default(), &storage);
    let base = SnapshotMeta {
        position: at,
        ..SnapshotMeta::default()
    };
    let written = storage.append(&[Write {
        number: 1,
        hard_state: Default::default(),
        base: Some(Box::new(base.clone())),
        entries: [].into(),
    }]);
    written.expect("writing to memory should succeed");
    let (sessions, view) = (Sessions::default().to_bytes(), Vec::new());
    let saved = crate::storage::save(&storage, &base, &mut FullSnapshot { sessions, view });
    saved.expect("writing to memory should succeed");
    let (answer, pending) = Responder::new();
    let waiter = (2, Waiter::Response(answer));
    let (task, seen) = read();
    for work in [
        ApplyWork::Batch(Batch {
            apply: Apply::Stored { first: 1, last: 3 },
            waiters: [waiter].into(),
        }),
        ApplyWork::Batch(Batch {
            apply: Apply::Entries(vec![[entry(LogId::new(4, 1))].into()]),
            waiters: VecDeque::new(),
        }),
        ApplyWork::Read(task),
        ApplyWork::Install(base),
    ] {
        applier
            .run(work)
            .map(|_| ())
            .expect("applier should continue");
    }
    assert_eq!(
        pending.wait(),
        Err(ProposeError::Unknown(UnknownCause::Snapshot))
    );
    assert_eq!(seen.wait(), Ok(9), "the read should wait for the snapshot");
    assert_eq!(applier.applied(), at);
}

/// The log is reset only after a snapshot has arrived. Until the reset, the log may contain entries
/// that were never committed.
#[test]
fn entries_below_an_installed_snapshot_are_not_exported() {
    let mut storage = MemoryStorage::new();
    let mut applier = applier(Membership::default(), &storage);
    let written = storage.append(&[Write {
        number: 1,
        hard_state: Default::default(),
        base: None,
        entries: [entry(LogId::new(1, 1))].into(),
    }]);
    written.expect("writing to memory should succeed");
    let base = SnapshotMeta {
        position: LogId::new(1, 2),
        ..SnapshotMeta::default()
    };
    let (sessions, view) = (Sessions::default().to_bytes(), Vec::new());
    let saved = crate::storage::save(&storage, &base, &mut FullSnapshot { sessions, view });
    saved.expect("writing to memory should succeed");
    applier
        .run(ApplyWork::Install(base))
        .map(drop)
        .expect("snapshot should install");
    let exported = applier.applied_entries(1, 1, 1);
    assert!(
        matches!(exported, Err(crate::error::StorageError::Compacted(_))),
        "{exported:?}"
    );
}

/// A waker that records the applied index when it is woken.
struct WakeProbe {
    shared_applied: Arc<AtomicU64>,
    seen: AtomicU64,
}

impl Wake for WakeProbe {
    fn wake(self: Arc<Self>) {
        let applied = self.shared_applied.load(Ordering::SeqCst);
        self.seen.store(applied, Ordering::SeqCst);
    }
}

#[test]
fn applied_index_is_published_before_the_response() {
    let mut applier = applier(Membership::default(), &MemoryStorage::new());
    let probe = Arc::new(WakeProbe {
        shared_applied: applier.shared_applied(),
        seen: AtomicU64::new(0),
    });
    let (answer, pending) = Responder::new();
    let waker = Waker::from(probe.clone());
    let polled = pin!(pending).poll(&mut Context::from_waker(&waker));
    assert!(polled.is_pending());
    let at = LogId::new(1, 1);
    let work = ApplyWork::Batch(Batch {
        apply: Apply::Entries(vec![[entry(at)].into()]),
        waiters: [(at.index, Waiter::Response(answer))].into(),
    });
    applier.run(work).map(drop).expect("batch should apply");
    assert_eq!(probe.seen.load(Ordering::SeqCst), 1);
}

pub(crate) fn heartbeat() -> Message {
    Message {
        cluster: 1,
        from: MemberId::new(2, 2),
        to: MemberId::new(1, 1),
        process: 1,
        term: 1,
        body: Body::AppendEntries(AppendEntries {
            stamp: Stamp::default(),
            prev: LogId::default(),
            committed: 0,
            compact_to: 0,
            time: 0,
            acknowledged: None,
            entries: [].into(),
        }),
    }
}
