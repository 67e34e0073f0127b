//! Tests that failed operations are retried later, because an immediate retry would probably fail
//! again.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::message::{
    AppendEntriesReply, AppendOutcome, Body, RequestHeader, RequestVoteReply,
};
use littleraft_core::{
    Entry, EntryKind, HardState, Index, Input, Instant, LogId, Message, Now, Proposal, Raft,
    Restored, SnapshotMeta, State,
};

use crate::peer::{config, message, voters};

const LAST: u64 = 30;

/// Returns a leader whose follower has an empty log. The leader's log starts after `base`, and none
/// of its entries are cached.
fn leader(base: u64) -> (Raft, Now) {
    let restored = Restored {
        hard_state: HardState {
            current_term: 1,
            voted_for: None,
            commit_index: LAST,
            ..HardState::default()
        },
        base: SnapshotMeta {
            position: LogId::new(base, u64::from(base > 0)),
            membership: voters(1..=2),
            ..SnapshotMeta::default()
        },
        terms: vec![LogId::new(base + 1, 1)],
        last: LAST,
        ..Restored::default()
    };
    let mut raft =
        Raft::new(config(1), restored, Now::default()).expect("timeouts should be valid");
    let now = Now { monotonic: raft.deadline().unwrap(), ..Now::default() };
    raft.step(now, Input::Wake);
    while raft.state() != State::Leader {
        let out = raft.outputs(now);
        if let Some(write) = out.write {
            raft.step(now, Input::Synced(write.id));
        }
        for message in out.messages {
            reply_to(&mut raft, now, *message);
        }
    }
    for message in raft.outputs(now).messages {
        reply_to(&mut raft, now, *message);
    }
    (raft, now)
}

/// Replies like a follower with an empty log.
fn reply_to(raft: &mut Raft, now: Now, request: Message) {
    let reply = match request.body {
        Body::RequestVote(vote) => Body::RequestVoteReply(RequestVoteReply {
            rpc_id: vote.rpc_id,
            kind: vote.kind,
            vote_granted: true,
            sent_at: Instant::ZERO,
            time: None,
            timer_wait: None,
        }),
        Body::AppendEntries(append) => Body::AppendEntriesReply(AppendEntriesReply {
            request: append.header,
            promise: Duration::ZERO,
            is_eligible_to_lead: true,
            is_slow: false,
            outcome: AppendOutcome::Rejected {
                prev_log_index: Index(append.prev_log.index),
                hint: LogId::default(),
            },
        }),
        _ => return,
    };
    raft.step(now, Input::Message(message(2, request.term, reply).into()));
}

#[test]
fn failed_fetch_is_not_retried_immediately() {
    let (mut raft, now) = leader(0);
    let fetch =
        raft.outputs(now).fetch.pop().expect("leader should fetch the follower's missing entries");
    let to = fetch.to;
    let entries = Vec::new();
    raft.step(now, Input::Fetched(to, entries));
    assert!(raft.outputs(now).fetch.is_empty());
}

/// The leader must not keep waiting for a disk read that is no longer needed, because the read may
/// never complete.
#[test]
fn leader_abandons_fetch_once_follower_has_the_entries() {
    let (mut raft, now) = leader(0);
    let last = raft.last().index;
    let mut acknowledge = |index| {
        let reply = Body::AppendEntriesReply(AppendEntriesReply {
            request: RequestHeader::default(),
            promise: Duration::ZERO,
            is_eligible_to_lead: true,
            is_slow: false,
            outcome: AppendOutcome::Matched(Index(index)),
        });
        let reply = message(2, raft.term(), reply);
        raft.step(now, Input::Message(reply.into()));
        raft.outputs(now)
    };
    assert_eq!(acknowledge(5).fetch.len(), 1);
    acknowledge(last);
    let proposal = Proposal::new(EntryKind::Command, 0, Bytes::new());
    raft.step(now, Input::Propose { number: 1, proposal });
    let sent = raft.outputs(now).messages;
    let has_entries =
        |body: &Body| matches!(body, Body::AppendEntries(append) if !append.entries.is_empty());
    assert!(sent.iter().any(|message| has_entries(&message.body)), "{sent:?}");
}

#[test]
fn outdated_fetch_is_not_sent() {
    let (mut raft, now) = leader(0);
    let outdated = raft.outputs(now).fetch.pop().unwrap();
    let reply = Body::AppendEntriesReply(AppendEntriesReply {
        request: RequestHeader::default(),
        promise: Duration::ZERO,
        is_eligible_to_lead: true,
        is_slow: false,
        outcome: AppendOutcome::Matched(Index(5)),
    });
    raft.step(now, Input::Message(message(2, raft.term(), reply).into()));
    let current = raft.outputs(now).fetch.pop().unwrap();

    let sent_counts = [outdated, current].map(|fetch| {
        let entry = Entry {
            position: LogId::new(fetch.first, 1),
            proposal: 0,
            kind: EntryKind::Noop,
            time: 0,
            checksum: 0,
            payload: Bytes::new(),
        };
        raft.step(now, Input::Fetched(fetch.to, vec![entry]));
        raft.outputs(now).messages.len()
    });
    assert_eq!(sent_counts, [0, 1]);
}
