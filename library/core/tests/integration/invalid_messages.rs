//! Tests with messages that a correct replica would never send. Such messages must not cause a
//! panic, and clearly invalid messages must have no effect.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, Content, Forward, Heartbeat,
    InstallSnapshot, InstallSnapshotReply, RequestHeader, RequestVote, RequestVoteReply,
    SnapshotOutcome, VoteKind,
};
use littleraft_core::{
    ClusterTime, Codec, Entry, EntryKind, Fetch, Index, Input, Instant, LogId, Membership, Message,
    Now, Proposal, Raft, ReadRound, Rejection, ReplicaId, Restored, RpcId, SnapshotMeta, State,
    Timing,
};

use crate::peer::{config, member_id, message, voters};

const SECOND: u64 = 1_000_000_000;

/// Replica 1 of a three-replica cluster, with an empty log and a clock.
struct TestReplica {
    raft: Raft,
    now: u64,
    /// All messages that the replica has sent, oldest first.
    sent: Vec<Message>,
    /// The number of snapshot chunks that the replica has accepted.
    chunks: usize,
}

impl TestReplica {
    fn new() -> Self {
        let base = SnapshotMeta {
            position: LogId::default(),
            membership: voters(1..=3),
            ..SnapshotMeta::default()
        };
        let restored = Restored { base, ..Restored::default() };
        let raft = Raft::new(config(1), restored, Now::default());
        Self { raft: raft.expect("timeouts should be valid"), now: 0, sent: Vec::new(), chunks: 0 }
    }

    fn now(&self) -> Now {
        Now { monotonic: Instant::from_nanos(self.now), cluster: ClusterTime::from_nanos(5) }
    }

    fn step(&mut self, input: Input) {
        let now = self.now();
        self.raft.step(now, input);
        loop {
            let out = self.raft.outputs(now);
            self.sent.extend(out.messages.into_iter().map(|message| *message));
            self.sent.extend(out.acknowledgment.map(|message| *message));
            let mut inputs = Vec::new();
            inputs.extend(out.write.map(|write| Input::Synced(write.id)));
            inputs.extend(out.apply.last().map(Input::Applied));
            self.chunks += out.chunks.len();
            let complete = out.chunks.into_iter().filter(|(_, chunk)| chunk.done);
            inputs.extend(complete.map(|(_, chunk)| Input::SnapshotStored(chunk.base)));
            // Every read from storage fails.
            inputs.extend(
                out.fetch.into_iter().map(|Fetch { to, .. }| Input::Fetched(to, Vec::new())),
            );
            if inputs.is_empty() {
                return;
            }
            for input in inputs {
                self.raft.step(now, input);
            }
        }
    }

    fn receive(&mut self, from: u64, term: u64, body: Body) {
        self.step(Input::Message(message(from, term, body).into()));
    }

    /// Returns a replica that follows replica 2 in term 5 and has entries 1@5 to 3@5.
    fn following() -> Self {
        let mut replica = Self::new();
        let entries = (1..=3).map(|index| entry(index, 5)).collect();
        replica.receive(2, 5, append(LogId::default(), entries));
        assert_eq!(replica.raft.leader(), Some(member_id(2)));
        assert_eq!(replica.raft.last(), LogId::new(3, 5));
        replica
    }

    /// Returns a leader that was elected with the vote of replica 2.
    fn leading() -> Self {
        let mut replica = Self::new();
        for _ in 0..100 {
            replica.now += SECOND / 10;
            replica.step(Input::Wake);
            while let Some(request) = replica.sent.pop() {
                if let Body::RequestVote(vote) = &request.body
                    && request.to.replica == ReplicaId(2)
                {
                    let granted = RequestVoteReply {
                        rpc_id: vote.rpc_id,
                        kind: vote.kind,
                        vote_granted: true,
                        sent_at: Instant::ZERO,
                        time: None,
                        timer_wait: None,
                    };
                    replica.receive(2, request.term, Body::RequestVoteReply(granted));
                }
            }
            if replica.raft.state() == State::Leader {
                return replica;
            }
        }
        panic!("the replica was never elected");
    }
}

fn entry(index: u64, term: u64) -> Entry {
    Entry {
        position: LogId::new(index, term),
        proposal: 0,
        kind: EntryKind::Command,
        time: 0,
        checksum: 0,
        payload: Bytes::from_static(b"x"),
    }
}

fn append(prev_log: LogId, entries: Vec<Entry>) -> Body {
    append_and_commit(prev_log, entries, 0)
}

fn append_and_commit(prev_log: LogId, entries: Vec<Entry>, leader_commit: u64) -> Body {
    Body::AppendEntries(AppendEntries {
        header: RequestHeader { rpc_id: RpcId(1), ..RequestHeader::default() },
        prev_log,
        leader_commit: Index(leader_commit),
        compact_to: Index::ZERO,
        time: ClusterTime::ZERO,
        acknowledged: None,
        entries: entries.into(),
    })
}

#[test]
fn malformed_entries_are_not_appended() {
    let at = LogId::new;
    let cases = [
        ("a gap after prev", at(3, 5), vec![entry(5, 5)]),
        ("a gap between entries", at(3, 5), vec![entry(4, 5), entry(6, 5)]),
        ("the same index twice", at(3, 5), vec![entry(4, 5), entry(4, 5)]),
        ("a decreasing term", at(3, 5), vec![entry(4, 5), entry(5, 4)]),
        ("a term below prev's", at(3, 5), vec![entry(4, 4)]),
        ("a term above the leader's", at(3, 5), vec![entry(4, 6)]),
        ("the maximum index", at(u64::MAX, 5), vec![entry(0, 5)]),
    ];
    for (case, prev_log, entries) in cases {
        let mut replica = TestReplica::following();
        replica.sent.clear();
        replica.receive(2, 5, append(prev_log, entries.clone()));
        assert_eq!(replica.raft.last(), at(3, 5), "{case}");
        let acknowledged = replica.sent.iter().any(|message| {
            let Body::AppendEntriesReply(reply) = &message.body else {
                return false;
            };
            matches!(reply.outcome, AppendOutcome::Matched(index) if index > Index(3))
        });
        assert!(!acknowledged, "{case}");
        replica.raft.check_invariants();
    }
}

/// The second leader's request removes entries that were verified against the first leader's log.
/// The removed entries must no longer count as verified.
#[test]
fn two_leaders_in_one_term_commit_only_existing_entries() {
    let mut replica = TestReplica::following();
    let other = append_and_commit(LogId::default(), vec![entry(1, 4)], u64::MAX);
    replica.receive(3, 5, other);
    assert_eq!(replica.raft.last(), LogId::new(1, 4));
    assert_eq!(replica.raft.commit_index(), 1);
    replica.raft.check_invariants();
    replica.receive(3, 5, append(LogId::new(3, 5), vec![entry(4, 5)]));
    replica.raft.check_invariants();
}

/// A snapshot that contradicts the leader's own entries discards them, so they must no longer count
/// as verified.
#[test]
fn entries_that_a_snapshot_discards_are_not_committed() {
    let mut replica = TestReplica::following();
    let position = LogId::new(2, 1);
    let base = SnapshotMeta { position, membership: voters(1..=3), ..SnapshotMeta::default() };
    replica.step(Input::SnapshotStored(base));
    assert_eq!(replica.raft.last(), position);
    replica.receive(2, 5, append_and_commit(position, vec![], 3));
    assert_eq!(replica.raft.commit_index(), 2);
}

/// Entries that conflict with committed entries are not appended, so they must not count as
/// verified.
#[test]
fn entries_conflicting_with_committed_ones_are_not_verified() {
    let mut replica = TestReplica::following();
    replica.receive(2, 5, append_and_commit(LogId::new(3, 5), vec![], 3));
    assert_eq!(replica.raft.commit_index(), 3);
    let others = (1..=9).map(|index| entry(index, 4)).collect();
    replica.receive(2, 5, append_and_commit(LogId::default(), others, 9));
    assert_eq!(replica.raft.last(), LogId::new(3, 5));
    assert_eq!(replica.raft.commit_index(), 3);
    replica.raft.check_invariants();
}

#[test]
fn acknowledgment_beyond_the_log_is_ignored() {
    let mut replica = TestReplica::leading();
    replica
        .step(Input::Propose { number: 1, proposal: Proposal::command(Bytes::from_static(b"x")) });
    let term = replica.raft.term();
    let last = replica.raft.last().index;
    for index in [last + 1, last + 1_000_000, u64::MAX] {
        let reply = AppendEntriesReply {
            request: RequestHeader {
                rpc_id: RpcId(1),
                sent_at: Instant::from_nanos(replica.now),
                read_round: ReadRound(0),
                timeout_estimate: Duration::ZERO,
                transfer_allowance: Duration::ZERO,
            },
            promise: Duration::ZERO,
            is_eligible_to_lead: true,
            is_slow: false,
            outcome: AppendOutcome::Matched(Index(index)),
        };
        replica.receive(2, term, Body::AppendEntriesReply(reply));
        assert_eq!(replica.raft.commit_index(), 0, "acknowledged up to {index}");
        replica.raft.check_invariants();
    }
}

#[test]
fn invalid_snapshot_is_not_stored() {
    let mut replica = TestReplica::following();
    let chunk = |index, term| {
        let chunk = InstallSnapshot {
            rpc_id: 1,
            base: SnapshotMeta { position: LogId::new(index, term), ..SnapshotMeta::default() },
            content: Content::Streamed(1),
            offset: 0,
            data: Bytes::new(),
            done: true,
        };
        Body::InstallSnapshot(chunk.into())
    };
    let mut stored = |index, term| {
        replica.receive(2, 5, chunk(index, term));
        replica.chunks
    };
    assert_eq!(stored(u64::MAX, 5), 0);
    assert_eq!(stored(10, 6), 0, "the snapshot's term is above the sender's");
    assert_eq!(stored(10, 5), 1, "the snapshot is valid");
}

/// A membership with the maximum version would prevent any further change, and one with the maximum
/// timeouts would effectively disable heartbeats.
#[test]
fn invalid_membership_is_not_appended() {
    let valid = voters(1..=3);
    let never = Duration::from_nanos(u64::MAX);
    let timing = Timing { heartbeat: never, election: never };
    let version = u64::MAX;
    let timing = Some(timing);
    for invalid in [Membership { version, ..valid.clone() }, Membership { timing, ..valid.clone() }]
    {
        let mut replica = TestReplica::following();
        let entry =
            Entry { kind: EntryKind::Membership, payload: invalid.to_bytes(), ..entry(4, 5) };
        replica.receive(2, 5, append(LogId::new(3, 5), vec![entry]));
        assert_eq!(replica.raft.last(), LogId::new(3, 5));
        assert_ne!(replica.raft.membership(), &invalid);
        assert!(replica.raft.deadline().unwrap().as_nanos() < 10 * SECOND);
    }
}

/// A generator of random messages whose numbers are correct, off by one, or extreme.
struct Generator(fastrand::Rng);

impl Generator {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.u64(..bound)
    }

    fn number(&mut self, usual: u64) -> u64 {
        match self.below(12) {
            0 => 0,
            1 => u64::MAX,
            2 => u64::MAX - 1,
            3 => 1 << 62,
            4 => usual.saturating_add(1),
            5 => usual.saturating_sub(1),
            6 => usual,
            _ => self.below(8),
        }
    }

    fn position(&mut self, raft: &Raft) -> LogId {
        let last = raft.last();
        LogId::new(self.number(last.index), self.number(last.term))
    }

    fn body(&mut self, raft: &Raft, received: Option<&Message>) -> Body {
        let last = raft.last().index;
        // Some messages are replies to real requests.
        let number = match received.map(|message| &message.body) {
            Some(Body::RequestVote(vote)) => vote.rpc_id.0,
            Some(Body::AppendEntries(append)) => append.header.rpc_id.0,
            Some(Body::InstallSnapshot(chunk)) => chunk.rpc_id,
            Some(Body::Forward(forwards)) => forwards[0].number,
            Some(Body::ReadIndex(round)) => round.0,
            Some(Body::Query(number, _)) => *number,
            _ => self.number(1),
        };
        let kinds = [VoteKind::PreVote, VoteKind::Vote, VoteKind::Transfer];
        match self.below(12) {
            0 => Body::RequestVote(RequestVote {
                rpc_id: RpcId(number),
                kind: kinds[self.below(3) as usize],
                last_log: self.position(raft),
                sent_at: Instant::ZERO,
                timeout_estimate: Duration::ZERO,
            }),
            1 => Body::RequestVoteReply(RequestVoteReply {
                rpc_id: RpcId(number),
                kind: kinds[self.below(3) as usize],
                vote_granted: self.below(4) > 0,
                sent_at: Instant::ZERO,
                time: None,
                timer_wait: None,
            }),
            2 | 3 => {
                let prev_log = self.position(raft);
                let term = self.number(prev_log.term);
                let next_index = prev_log.index.wrapping_add(1);
                Body::AppendEntries(AppendEntries {
                    header: RequestHeader {
                        rpc_id: RpcId(number),
                        sent_at: Instant::from_nanos(self.number(1)),
                        read_round: ReadRound(self.number(1)),
                        timeout_estimate: Duration::ZERO,
                        transfer_allowance: Duration::ZERO,
                    },
                    prev_log,
                    leader_commit: Index(self.number(last)),
                    compact_to: Index(self.number(last)),
                    time: ClusterTime::ZERO,
                    acknowledged: (self.below(4) == 0).then(|| self.number(last)).map(Index),
                    entries: (0..self.below(3))
                        .map(|offset| entry(next_index.wrapping_add(offset), term))
                        .collect(),
                })
            }
            4 | 5 => Body::AppendEntriesReply(AppendEntriesReply {
                request: RequestHeader {
                    rpc_id: RpcId(number),
                    sent_at: Instant::from_nanos(self.number(1)),
                    read_round: ReadRound(self.number(1)),
                    timeout_estimate: Duration::ZERO,
                    transfer_allowance: Duration::ZERO,
                },
                promise: Duration::from_nanos(self.number(0)),
                is_eligible_to_lead: true,
                is_slow: false,
                outcome: match self.below(5) {
                    0 => AppendOutcome::Heartbeat,
                    1 | 2 => AppendOutcome::Matched(Index(self.number(last))),
                    _ => AppendOutcome::Rejected {
                        prev_log_index: Index(self.number(last)),
                        hint: self.position(raft),
                    },
                },
            }),
            6 => Body::InstallSnapshot(self.chunk(raft, number).into()),
            7 => Body::InstallSnapshotReply(InstallSnapshotReply {
                rpc_id: number,
                outcome: match self.below(3) {
                    0 => SnapshotOutcome::NextOffset(self.number(5)),
                    1 => SnapshotOutcome::Received,
                    _ => SnapshotOutcome::Rejected,
                },
            }),
            8 => Body::Forward(vec![Forward {
                number,
                proposal: Proposal::command(Bytes::from_static(b"x")),
            }]),
            9 => Body::ForwardRejected(number, Rejection::Busy),
            _ => match self.below(11) {
                0 => Body::ReadIndex(ReadRound(number)),
                4 => Body::Query(number, Bytes::from_static(b"?")),
                5 => Body::QueryReply(number, Some(Bytes::from_static(b"!"))),
                1 => Body::ReadIndexReply {
                    round: ReadRound(number),
                    index: Index(self.number(last)),
                },
                2 => Body::Heartbeat(Heartbeat {
                    header: RequestHeader {
                        rpc_id: RpcId(number),
                        sent_at: Instant::from_nanos(self.number(1)),
                        read_round: ReadRound(self.number(1)),
                        timeout_estimate: Duration::ZERO,
                        transfer_allowance: Duration::ZERO,
                    },
                    leader_commit: Index(self.number(last)),
                }),
                3 => Body::BeginLogAfter(self.chunk(raft, number).base.into()),
                6 => Body::Transfer((self.below(2) == 0).then(|| ReplicaId(self.number(2)))),
                7 => Body::Removed {
                    committed: self.position(raft),
                    is_replaced: self.below(2) == 0,
                },
                _ => Body::TimeoutNow,
            },
        }
    }

    fn chunk(&mut self, raft: &Raft, number: u64) -> InstallSnapshot {
        InstallSnapshot {
            rpc_id: number,
            base: SnapshotMeta {
                position: self.position(raft),
                membership: raft.membership().clone(),
                ..SnapshotMeta::default()
            },
            content: Content::Streamed(number),
            offset: self.number(0),
            data: Bytes::from_static(b"chunk"),
            done: self.below(2) == 0,
        }
    }
}

#[test]
fn no_message_causes_a_panic() {
    let mut steps_by_state = [0; 3];
    for seed in 1..=1_500_u64 {
        let mut generator = Generator(fastrand::Rng::with_seed(seed));
        let mut replica = match seed % 3 {
            0 => TestReplica::new(),
            1 => TestReplica::following(),
            _ => TestReplica::leading(),
        };
        for ticket in 0..60 {
            replica.now += generator.below(SECOND / 20);
            match generator.below(8) {
                0 => replica.step(Input::Wake),
                1 => replica.step(Input::Propose {
                    number: ticket,
                    proposal: Proposal::command(Bytes::from_static(b"x")),
                }),
                2 => replica.step(Input::Read(ticket)),
                _ => {
                    let received = replica.sent.pop();
                    let body = generator.body(&replica.raft, received.as_ref());
                    // Raise the term slowly. Otherwise, the first message would raise it so far
                    // that all later messages would be stale.
                    let term = (replica.raft.term() + 1).saturating_sub(generator.below(5) / 2);
                    let mut message = message(2 + generator.below(2), term, body);
                    message.process += u64::from(generator.below(10) == 0);
                    replica.step(Input::Message(message.into()));
                }
            }
            steps_by_state[match replica.raft.state() {
                State::Leader => 0,
                State::Follower => 1,
                State::PreCandidate | State::Candidate => 2,
            }] += 1;
        }
    }
    assert!(steps_by_state.iter().all(|times| *times > 1_000), "{steps_by_state:?}");
}
