//! Tests that need loops or comparisons and so cannot be written as scenarios.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, RequestHeader, RequestVote,
    RequestVoteReply, VoteKind,
};
use littleraft_core::{
    Apply, ClusterTime, Config, Entry, EntryKind, HardState, Index, Input, Instant, Leases, LogId,
    Message, Now, Outputs, Proposal, Raft, Rejection, Restored, RpcId, SnapshotMeta, State, Timing,
};

use crate::peer::{config, member_id, message, voters};

/// Returns a replica of a three-replica cluster, with log entries of the given terms.
fn replica(id: u64, terms: &[u64], now: Now) -> Raft {
    replica_of(config(id), terms, now)
}

fn replica_of(config: Config, terms: &[u64], now: Now) -> Raft {
    let mut term_starts: Vec<LogId> = Vec::new();
    let mut tail = Vec::new();
    for (&term, index) in terms.iter().zip(1..) {
        let position = LogId::new(index, term);
        if term_starts.last().is_none_or(|first| first.term < term) {
            term_starts.push(position);
        }
        tail.push(Entry {
            position,
            proposal: 0,
            kind: EntryKind::Command,
            time: 0,
            checksum: 0,
            payload: Bytes::new(),
        });
    }
    let restored = Restored {
        hard_state: HardState {
            current_term: terms.last().copied().unwrap_or(0),
            ..HardState::default()
        },
        base: SnapshotMeta {
            position: LogId::default(),
            membership: voters(1..=3),
            ..SnapshotMeta::default()
        },
        terms: term_starts,
        last: terms.len() as u64,
        memberships: Vec::new(),
        tail,
    };
    Raft::new(config, restored, now).expect("timeouts should be valid")
}

fn at(nanos: u64) -> Now {
    Now { monotonic: Instant::from_nanos(nanos), cluster: ClusterTime::from_nanos(5) }
}

/// Completes writes and applies entries immediately until the replica is idle. Returns the messages
/// that it sent.
fn drain(raft: &mut Raft, now: Now) -> Vec<Message> {
    let mut messages = Vec::new();
    loop {
        let Outputs { messages: sent, write, acknowledgment, apply, .. } = raft.outputs(now);
        let has_work = write.is_some() || apply != Apply::Nothing;
        messages.extend(sent.into_iter().chain(acknowledgment).map(|message| *message));
        if let Some(write) = write {
            raft.step(now, Input::Synced(write.id));
        }
        if let Some(index) = apply.last() {
            raft.step(now, Input::Applied(index));
        }
        raft.check_invariants();
        if !has_work {
            return messages;
        }
    }
}

/// Elects the replica with the vote of replica 3, and returns its first messages as leader.
fn elect(raft: &mut Raft, now: Now) -> Vec<Message> {
    raft.step(now, Input::Wake);
    let mut messages = drain(raft, now);
    while raft.state() != State::Leader {
        let request = messages.iter().find_map(|message| match &message.body {
            Body::RequestVote(vote) if message.to == member_id(3) => Some((message, vote)),
            _ => None,
        });
        let (message, vote) = request.expect("candidate should request a vote");
        let reply = Message {
            from: message.to,
            to: message.from,
            body: Body::RequestVoteReply(RequestVoteReply {
                rpc_id: vote.rpc_id,
                kind: vote.kind,
                vote_granted: true,
                sent_at: Instant::ZERO,
                time: None,
                timer_wait: None,
            }),
            ..message.clone()
        };
        raft.step(now, Input::Message(reply.into()));
        messages = drain(raft, now);
    }
    messages
}

/// Exchanges messages between a leader and replica 2 until their logs match. Returns the number of
/// round trips.
fn rounds_to_converge(leader: &[u64], follower: &[u64]) -> usize {
    let mut first = replica(1, leader, at(0));
    let now = at(first.deadline().unwrap().as_nanos());
    let second = replica(2, follower, now);
    let messages = elect(&mut first, now);
    converge(first, second, messages, now)
}

/// Like `rounds_to_converge`, but starts with the given messages.
fn converge(mut first: Raft, mut second: Raft, mut messages: Vec<Message>, now: Now) -> usize {
    let mut rounds = 0;
    while second.last() != first.last() {
        assert!(rounds < 50_000, "the logs do not converge");
        rounds += 1;
        for message in messages.drain(..) {
            if message.to == member_id(2) {
                second.step(now, Input::Message(message.into()));
            }
        }
        for message in drain(&mut second, now) {
            first.step(now, Input::Message(message.into()));
        }
        messages = drain(&mut first, now);
    }
    let terms = |raft: &Raft| -> Vec<_> {
        (0..=raft.last().index).map(|index| raft.term_at(index)).collect()
    };
    assert_eq!(terms(&first), terms(&second));
    rounds
}

/// Returns the entry terms of a log that spans `count` terms with `length` entries per term. The
/// terms are `first`, `first + 2`, and so on.
fn alternating_terms(first: u64, count: u64, length: u64) -> Vec<u64> {
    (0..count * length).map(|offset| first + 2 * (offset / length)).collect()
}

#[test]
fn diverged_logs_converge_in_one_round_per_term() {
    for count in [1, 7, 50, 200] {
        let length = 10_000 / count;
        // Both logs have 10,000 entries, and no term in common.
        let leader = alternating_terms(2, count, length);
        let follower = alternating_terms(1, count, length);
        let rounds = rounds_to_converge(&leader, &follower);
        assert!(rounds as u64 <= count + 2, "{count} terms took {rounds} rounds");
    }
}

#[test]
fn one_probe_finds_the_match_in_shorter_or_longer_log() {
    let long: Vec<u64> = (0..10_000).map(|offset| 1 + offset / 100).collect();
    // One round each for the probe, the first entries and the remaining entries.
    assert_eq!(rounds_to_converge(&long, &[]), 3);
    // One round for the probe and one for the entries that overwrite the end of the log.
    let leader = [vec![1; 5000], vec![3]];
    let follower = [vec![1; 5000], vec![2; 5000]];
    let rounds = rounds_to_converge(&leader.concat(), &follower.concat());
    assert_eq!(rounds, 2);
}

/// A stale rejection never lowers the match index, and the logs still converge.
#[test]
fn stale_rejection_never_lowers_match_index() {
    let leader = alternating_terms(2, 9, 3);
    let follower = alternating_terms(1, 9, 3);
    // Each message has one entry, so many messages are in flight when the rejections arrive.
    let config = Config { max_message_bytes: 1, ..config(1) };
    let mut first = replica_of(config, &leader, at(0));
    let now = at(first.deadline().unwrap().as_nanos());
    let mut second = replica(2, &follower, now);
    let mut in_flight = elect(&mut first, now);
    let mut rejections = Vec::new();
    let mut matched = 0;
    while !in_flight.is_empty() {
        let message = in_flight.remove(0);
        if message.to == member_id(3) {
            continue;
        }
        second.step(now, Input::Message(message.into()));
        for reply in drain(&mut second, now) {
            first.step(now, Input::Message(reply.clone().into()));
            in_flight.extend(drain(&mut first, now));
            match outcome(&reply) {
                AppendOutcome::Rejected { .. } => rejections.push(reply),
                AppendOutcome::Matched(index) => matched = matched.max(index.0),
                AppendOutcome::Heartbeat => {}
            }
            for late in &rejections {
                let mut copy = first.clone();
                copy.step(now, Input::Message(late.clone().into()));
                let sent = drain(&mut copy, now);
                assert!(sent.iter().all(|message| follows(message, matched)));
                let in_flight = [in_flight.clone(), sent].concat();
                converge(copy, second.clone(), in_flight, now);
            }
        }
    }
    assert_eq!(matched, first.last().index);
    assert!(rejections.len() > 5, "only {}", rejections.len());
}

fn outcome(message: &Message) -> &AppendOutcome {
    match &message.body {
        Body::AppendEntriesReply(reply) => &reply.outcome,
        other => panic!("unexpected message from a follower: {other:?}"),
    }
}

/// Returns whether the message avoids resending entries up to the match index.
fn follows(message: &Message, matched: u64) -> bool {
    !matches!(&message.body, Body::AppendEntries(append) if append.prev_log.index < matched)
}

#[test]
fn invalid_timeouts_are_rejected() {
    let timing = |heartbeat, election| Timing {
        heartbeat: Duration::from_millis(heartbeat),
        election: Duration::from_millis(election),
    };
    let rows = [
        ("the default", Timing::default(), true),
        ("twice as long", timing(50, 100), true),
        ("an hour", timing(50, 3_600_000), true),
        ("no heartbeat", timing(0, 100), false),
        ("too close", timing(51, 100), false),
        ("more than an hour", timing(50, 3_600_001), false),
        (
            "overflows when doubled",
            Timing { heartbeat: Duration::MAX, election: Duration::MAX },
            false,
        ),
    ];
    for (row, timing, is_valid) in rows {
        assert_eq!(timing.check().is_ok(), is_valid, "{row}");
        let mut config_under_test = config(1);
        config_under_test.timing = timing;
        let created = Raft::new(config_under_test, Restored::default(), at(0));
        assert_eq!(created.is_ok(), is_valid, "{row}");

        let mut running = replica(1, &[1], at(0));
        running.step(at(0), Input::SetTiming(timing));
        let expected = if is_valid { timing } else { Timing::default() };
        assert_eq!(running.config().timing, expected, "{row}");
    }
    let error = timing(80, 100).check().unwrap_err().to_string();
    assert!(error.contains("80ms") && error.contains("100ms"), "{error}");
}

#[test]
fn promise_after_startup_lasts_at_most_an_hour() {
    let max_duration = Duration::MAX;
    let drift = Duration::ZERO;
    let leases = Some(Leases { max_duration, drift });
    let mut raft = replica_of(Config { leases, ..config(1) }, &[1], at(1));
    raft.step(at(3_500_000_000_000), Input::Wake);
    assert_eq!(raft.state(), State::Follower);
    raft.step(at(3_700_000_000_000), Input::Wake);
    assert_eq!(raft.state(), State::PreCandidate);
}

#[test]
fn positions_order_by_term_then_index() {
    let rising = [(0, 0), (1, 1), (9, 1), (3, 2), (4, 2), (1, 3)];
    let rising = rising.map(|(index, term)| LogId::new(index, term));
    assert!(rising.is_sorted_by(|a, b| a < b), "{rising:?}");
    assert_eq!(format!("{:?}", rising[3]), "3@2");
}

/// Returns a leader with a proposal, a leadership transfer and a read in progress. Its clock is
/// `shift` nanoseconds ahead.
fn busy_leader(shift: u64) -> Raft {
    let mut raft = replica(1, &[1, 1], at(shift));
    // The random election timeout does not depend on the current time.
    let now = at(raft.deadline().unwrap().as_nanos());
    elect(&mut raft, now);
    // The first heartbeat is due immediately.
    raft.step(now, Input::Wake);
    let payload = Bytes::from_static(b"x");
    let number = 1;
    let proposal = Proposal::command(payload);
    raft.step(now, Input::Propose { number, proposal });
    raft.step(now, Input::TransferLeadership(None));
    raft.step(now, Input::Read(2));
    raft.outputs(now);
    raft
}

fn fingerprint(raft: &Raft) -> u64 {
    let mut hasher = DefaultHasher::new();
    raft.fingerprint(&mut hasher);
    hasher.finish()
}

#[test]
fn fingerprints_do_not_depend_on_the_time() {
    let fresh = |shift| fingerprint(&replica(1, &[1, 1], at(shift)));
    assert_eq!(fresh(1000), fresh(5_000_000));
    assert_eq!(fingerprint(&busy_leader(1000)), fingerprint(&busy_leader(5_000_000)));
}

#[test]
fn fingerprints_differ_for_states_that_behave_differently() {
    let later = |by: u64, input: Input| {
        let mut raft = replica(1, &[1, 1], at(1000));
        raft.step(at(1000 + by), input);
        raft.outputs(at(1000 + by));
        fingerprint(&raft)
    };
    let leader = busy_leader(1000);
    let mut synced = leader.clone();
    synced.step(at(0), Input::Synced(3));
    synced.outputs(at(0));
    let states = [
        ("untouched", later(0, Input::Wake)),
        ("closer to its election timeout", later(1_000_000, Input::Wake)),
        ("pre-candidate", later(900_000_000, Input::Wake)),
        ("with a full disk", later(0, Input::HasDiskSpace(false))),
        ("with a read", later(0, Input::Read(1))),
        ("with a longer log", fingerprint(&replica(1, &[1, 1, 1], at(1000)))),
        ("with another term", fingerprint(&replica(1, &[1, 2], at(1000)))),
        ("leading", fingerprint(&leader)),
        ("leading and synced", fingerprint(&synced)),
    ];
    for (offset, (one, digest)) in states.iter().enumerate() {
        for (other, other_digest) in &states[..offset] {
            assert_ne!(digest, other_digest, "{one} and {other}");
        }
    }
}

#[test]
fn early_wake_has_no_effect() {
    let mut raft = busy_leader(1000);
    let before = fingerprint(&raft);
    let deadline = raft.deadline().unwrap().as_nanos();
    let now = deadline - 1;
    for _ in 0..3 {
        raft.step(at(1000), Input::Wake);
        assert_eq!(raft.outputs(at(1000)), Outputs::default());
    }
    assert_eq!(fingerprint(&raft), before);
    raft.step(at(now), Input::Wake);
    assert_eq!(raft.outputs(at(now)), Outputs::default());
    assert_eq!(raft.deadline().unwrap().as_nanos(), deadline);
}

/// If the state machine is slow, the remaining entries stay in the log instead of being queued.
#[test]
fn pending_apply_batches_are_bounded() {
    let mut raft = replica(1, &[1], at(0));
    let now = at(raft.deadline().unwrap().as_nanos());
    let mut waiting = elect(&mut raft, now);
    let mut ends = Vec::new();
    for number in 1..=50 {
        let proposal = Proposal::command(Bytes::new());
        raft.step(now, Input::Propose { number, proposal });
        // Replica 2 and the disk are fast. Only the state machine is slow.
        loop {
            for message in std::mem::take(&mut waiting) {
                if let Some(reply) = acknowledgment_of(&message) {
                    raft.step(now, Input::Message(reply.into()));
                }
            }
            let out = raft.outputs(now);
            ends.extend(out.apply.last());
            waiting = out.messages.into_iter().map(|message| *message).collect();
            match out.write {
                Some(write) => raft.step(now, Input::Synced(write.id)),
                None if waiting.is_empty() => break,
                None => {}
            }
        }
    }
    assert_eq!(raft.commit_index(), raft.last().index);
    let pending = ends.len();
    assert!((1..10).contains(&pending), "{pending} batches are pending");
    raft.step(now, Input::Applied(ends[0]));
    let next = raft.outputs(now).apply;
    assert_ne!(next, Apply::Nothing, "another batch should be released");
}

/// Returns the reply of replica 2 to an AppendEntries.
fn acknowledgment_of(message: &Message) -> Option<Message> {
    let Body::AppendEntries(append) = &message.body else {
        return None;
    };
    let last = append.prev_log.index + append.entries.len() as u64;
    (message.to == member_id(2)).then(|| Message {
        from: message.to,
        to: message.from,
        body: Body::AppendEntriesReply(AppendEntriesReply {
            request: append.header,
            promise: Duration::ZERO,
            is_eligible_to_lead: true,
            is_slow: false,
            outcome: AppendOutcome::Matched(Index(last)),
        }),
        ..message.clone()
    })
}

/// Replicas with the same seed get different election timeouts, in every round and after every
/// restart.
#[test]
fn election_timeouts_differ_by_replica_process_and_round() {
    let mut waits = BTreeSet::new();
    for (id, process) in (1..=3).flat_map(|id| (1..=4).map(move |process| (id, process))) {
        let config = Config { process, seed: 7, ..config(id) };
        let mut restored = Restored::default();
        restored.base.membership = voters(1..=3);
        let mut raft = Raft::new(config, restored, at(0)).expect("timeouts should be valid");
        let mut now = 0;
        for _ in 0..4 {
            waits.insert(raft.deadline().unwrap().as_nanos() - now);
            now = raft.deadline().unwrap().as_nanos();
            raft.step(at(now), Input::Wake);
            raft.outputs(at(now));
        }
    }
    assert_eq!(waits.len(), 3 * 4 * 4);
}

/// On an overloaded host, voting can take longer than an election timeout. Without backoff,
/// candidates would interrupt each other forever.
#[test]
fn election_timeout_doubles_without_a_leader() {
    let mut raft = replica(1, &[1], at(0));
    let mut now = at(0);
    let timeout = Timing::default().election;
    for (term, times) in [(2, 1), (3, 2), (4, 4), (5, 4), (6, 4)] {
        now.monotonic = now.monotonic + Duration::from_nanos(1);
        let vote = RequestVote {
            rpc_id: RpcId(term),
            kind: VoteKind::Vote,
            last_log: LogId::new(1, 1),
            sent_at: Instant::ZERO,
            timeout_estimate: Duration::ZERO,
        };
        raft.step(now, Input::Message(message(2, term, Body::RequestVote(vote)).into()));
        let wait = raft.deadline().unwrap() - now.monotonic;
        let range = times * timeout..2 * times * timeout;
        assert!(range.contains(&wait), "{wait:?} in term {term}");
    }
    let append = AppendEntries {
        header: RequestHeader::default(),
        prev_log: LogId::new(1, 1),
        leader_commit: Index::ZERO,
        compact_to: Index::ZERO,
        time: ClusterTime::ZERO,
        acknowledged: None,
        entries: Arc::default(),
    };
    raft.step(now, Input::Message(message(2, 6, Body::AppendEntries(append)).into()));
    assert!(
        raft.deadline().unwrap() - now.monotonic < 2 * timeout,
        "the timeout should reset once there is a leader"
    );
}

/// The wall clock is used only for entry timestamps, which never decrease.
#[test]
fn wall_clock_jumps_affect_only_timestamps() {
    const HOUR: u64 = 3_600_000_000_000;
    let play = |walls: [u64; 3]| {
        let mut raft = replica(1, &[1], at(0));
        let monotonic = raft.deadline().unwrap();
        elect(&mut raft, at(monotonic.as_nanos()));
        let mut times = Vec::new();
        let mut decisions = Vec::new();
        for (wall, number) in walls.into_iter().zip(1..) {
            let now = Now { monotonic, cluster: ClusterTime::from_nanos(wall) };
            raft.step(now, Input::Wake);
            let proposal = Proposal::command(Bytes::new());
            raft.step(now, Input::Propose { number, proposal });
            let out = raft.outputs(now);
            let write = out.write.expect("proposal should cause a write");
            times.extend(write.entries.iter().map(|entry| entry.time));
            let deadline = raft.deadline().unwrap();
            decisions.push((out.messages.len(), out.events, out.rejected, deadline));
        }
        (times, decisions)
    };
    let (steady, steady_decisions) = play([9 * HOUR, 9 * HOUR, 9 * HOUR]);
    let (jumping, jumping_decisions) = play([9 * HOUR, 8 * HOUR, 10 * HOUR]);
    assert_eq!(steady, [9 * HOUR; 3]);
    assert_eq!(jumping, [9 * HOUR, 9 * HOUR, 10 * HOUR]);
    assert_eq!(jumping_decisions, steady_decisions);
}

/// Reads must not accumulate on a follower that receives the leader's messages but whose own
/// messages are lost.
#[test]
fn pending_reads_are_bounded() {
    let mut raft = replica(1, &[1], at(1));
    let rejected = (0..100_000).find_map(|ticket| {
        raft.step(at(1), Input::Read(ticket));
        raft.outputs(at(1)).reads.pop()
    });
    assert_eq!(rejected, Some((1 << 16, Err(Rejection::Busy))));
}
