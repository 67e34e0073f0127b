//! Replica 1 with a manual clock, and the messages and memberships that the tests send to it.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, RequestHeader, RequestVote,
    RequestVoteReply, VoteKind,
};
use littleraft_core::{
    ClusterTime, Codec, Config, Entry, EntryKind, HardState, Index, Input, Instant, LogId,
    Membership, Message, Now, Proposal, Raft, RaftEvent, ReplicaId, Restored, RpcId, SnapshotMeta,
    State,
};

use crate::peer::{config, message, voters};

pub const MS: u64 = 1_000_000;

/// Returns a membership of the voters 1, 2 and 3, each with the directory `100 + id`.
pub fn members(version: u64) -> Membership {
    members_of(version, &[1, 2, 3])
}

pub fn members_of(version: u64, ids: &[u64]) -> Membership {
    Membership { version, ..voters(ids.iter().copied()) }
}

/// Returns [`members`], but with `id` in the directory `900 + id`.
pub fn replaced(version: u64, id: u64) -> Membership {
    let mut membership = members(version);
    membership.members[id as usize - 1].directory_id = Some(900 + id);
    membership
}

/// Returns a message of term 1 from the directory `100 + id`.
pub fn from(id: u64, body: Body) -> Message {
    message(id, 1, body)
}

pub fn pre_vote(id: u64) -> Message {
    let request = RequestVote {
        rpc_id: RpcId(1),
        kind: VoteKind::PreVote,
        last_log: LogId::new(100, 1),
        sent_at: Instant::ZERO,
        timeout_estimate: Duration::ZERO,
    };
    from(id, Body::RequestVote(request))
}

pub fn empty_append() -> AppendEntries {
    AppendEntries {
        header: RequestHeader::default(),
        prev_log: LogId::default(),
        leader_commit: Index::ZERO,
        compact_to: Index::ZERO,
        time: ClusterTime::ZERO,
        acknowledged: None,
        entries: [].into(),
    }
}

#[derive(Default)]
pub struct Effects {
    pub messages: Vec<Message>,
    pub events: Vec<RaftEvent>,
    pub has_read_index: bool,
}

impl Effects {
    pub fn sent(&self, predicate: impl Fn(&Body) -> bool) -> bool {
        self.messages.iter().any(|message| predicate(&message.body))
    }

    pub fn reported(&self, predicate: impl Fn(&RaftEvent) -> bool) -> bool {
        self.events.iter().any(predicate)
    }
}

pub struct Replica {
    pub raft: Raft,
    pub clock: u64,
    /// The most recently persisted hard state.
    pub hard_state: HardState,
    proposals: u64,
}

impl Replica {
    pub fn new(membership: Membership) -> Self {
        Self::with(membership, |_, _| {})
    }

    /// Starts the replica in the directory 101, with an empty log.
    pub fn with(membership: Membership, adjust: impl FnOnce(&mut Config, &mut HardState)) -> Self {
        let mut config = config(1);
        let mut hard_state = HardState::default();
        adjust(&mut config, &mut hard_state);
        let base = SnapshotMeta { membership, ..SnapshotMeta::default() };
        let restored = Restored { hard_state, base, ..Restored::default() };
        let raft = Raft::new(config, restored, Now::default());
        Self { raft: raft.expect("timeouts should be valid"), clock: 0, hard_state, proposals: 0 }
    }

    pub fn now(&self) -> Now {
        Now { monotonic: Instant::from_nanos(self.clock), ..Now::default() }
    }

    /// Processes an input, and completes all resulting writes.
    pub fn step(&mut self, input: Input) -> Effects {
        let mut effects = Effects::default();
        let mut next = Some(input);
        while let Some(input) = next.take() {
            self.raft.step(self.now(), input);
            let outputs = self.raft.outputs(self.now());
            let messages = outputs.messages.into_iter().chain(outputs.acknowledgment);
            effects.messages.extend(messages.map(|message| *message));
            effects.events.extend(outputs.events);
            effects.has_read_index |= outputs.reads.iter().any(|(_, index)| index.is_ok());
            if let Some(write) = outputs.write {
                self.hard_state = write.hard_state;
                next = Some(Input::Synced(write.id));
            }
        }
        effects
    }

    pub fn receive(&mut self, message: Message) -> Effects {
        self.step(Input::Message(message.into()))
    }

    pub fn accepts(&mut self, message: Message) -> bool {
        let effects = self.receive(message);
        !effects.reported(|event| matches!(event, RaftEvent::Ignored(..)))
    }

    /// Receives a membership entry and a commit index from replica 2.
    pub fn append(&mut self, membership: Membership, leader_commit: u64) {
        let prev_log = self.raft.last();
        let entry = Entry {
            position: LogId::new(prev_log.index + 1, 1),
            proposal: 0,
            kind: EntryKind::Membership,
            time: 0,
            checksum: 0,
            payload: membership.to_bytes(),
        };
        let append = AppendEntries {
            prev_log,
            leader_commit: Index(leader_commit),
            entries: [entry].into(),
            ..empty_append()
        };
        self.receive(from(2, Body::AppendEntries(append)));
        assert_eq!(self.raft.membership(), &membership);
    }

    pub fn time_out(&mut self) -> Effects {
        self.clock += 5_000 * MS;
        self.step(Input::Wake)
    }

    pub fn campaigns(&mut self) -> bool {
        let effects = self.time_out();
        effects.sent(|body| matches!(body, Body::RequestVote(_)))
    }

    pub fn grants_pre_vote(&mut self) -> bool {
        let effects = self.receive(pre_vote(3));
        effects.sent(|body| matches!(body, Body::RequestVoteReply(reply) if reply.vote_granted))
    }

    /// Wins the election for term 1, and commits the first entry on all members.
    pub fn elected(mut self) -> Self {
        let mut pending = self.time_out().messages;
        while let Some(message) = pending.pop() {
            if let Body::RequestVote(request) = message.body {
                let reply = RequestVoteReply {
                    rpc_id: request.rpc_id,
                    kind: request.kind,
                    vote_granted: true,
                    sent_at: Instant::ZERO,
                    time: None,
                    timer_wait: None,
                };
                let mut reply = from(message.to.replica.0, Body::RequestVoteReply(reply));
                reply.term = message.term;
                pending.extend(self.receive(reply).messages);
            }
        }
        let voters: Vec<ReplicaId> = self.raft.membership().voters().skip(1).collect();
        for id in voters {
            self.acknowledge(id.0, self.clock, 0);
        }
        assert_eq!(self.raft.state(), State::Leader);
        assert_eq!(self.raft.commit_index(), 1);
        self
    }

    /// Receives an acknowledgment of the entire log, in reply to a request that was sent at `sent`.
    pub fn acknowledge(&mut self, id: u64, sent: u64, promise: u64) {
        let reply = AppendEntriesReply {
            request: RequestHeader {
                sent_at: Instant::from_nanos(sent),
                ..RequestHeader::default()
            },
            promise: Duration::from_nanos(promise),
            is_eligible_to_lead: true,
            is_slow: false,
            outcome: AppendOutcome::Matched(Index(self.raft.last().index)),
        };
        self.receive(from(id, Body::AppendEntriesReply(reply)));
    }

    pub fn propose(&mut self, proposal: Proposal) {
        self.proposals += 1;
        let number = self.proposals;
        let last = self.raft.last();
        self.step(Input::Propose { number, proposal });
        assert!(self.raft.last() > last, "proposal should be appended");
    }

    pub fn propose_command(&mut self) {
        self.propose(Proposal::command(Bytes::new()));
    }
}
