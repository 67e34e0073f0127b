//! How replicas act on evidence that entries were lost.

use std::time::Duration;

use littleraft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, RequestHeader,
};
use littleraft_core::{Index, Input, Instant, LogId, RaftEvent, ReadRound, RpcId};

use super::replica::{Replica, empty_append, from, members};
use crate::peer::member_id;

fn acknowledged(acknowledged: Option<u64>) -> Body {
    Body::AppendEntries(AppendEntries { acknowledged: acknowledged.map(Index), ..empty_append() })
}

#[test]
fn divergence_is_reported_once_it_is_durable() {
    let mut replica = Replica::new(members(1));
    replica.append(members(2), 1);
    let now = replica.now();
    let raft = &mut replica.raft;
    let at = LogId::new(1, 2);
    let writes = [LogId::default(), at].map(|prev_log| {
        let append = AppendEntries { prev_log, ..empty_append() };
        let mut message = from(3, Body::AppendEntries(append));
        message.term = 2;
        raft.step(now, Input::Message(message.into()));
        raft.outputs(now).write.expect("hard state should change")
    });
    let reported = writes.map(|write| {
        let events = replica.step(Input::Synced(write.id)).events;
        events.contains(&RaftEvent::ClusterLostEntries(at))
    });
    assert_eq!(reported, [false, true]);
}

#[test]
fn leader_can_correct_its_report_of_lost_entries() {
    let mut replica = Replica::new(members(1));
    replica.receive(from(2, acknowledged(Some(9))));
    assert_eq!(replica.hard_state.lost_up_to, Some(LogId::new(9, 1)));
    replica.receive(from(2, acknowledged(Some(4))));
    assert_eq!(replica.hard_state.lost_up_to, Some(LogId::new(4, 1)));
}

#[test]
fn leader_does_not_lower_the_position_of_the_join() {
    let joined_at = Some(LogId::new(9, 1));
    let mut replica = Replica::with(members(3), |_, state| state.lost_up_to = joined_at);
    for (acknowledged, leader_commit) in [(None, 8), (Some(4), 9)] {
        let append = AppendEntries {
            acknowledged: acknowledged.map(Index),
            leader_commit: Index(leader_commit),
            ..empty_append()
        };
        replica.receive(from(2, Body::AppendEntries(append)));
        assert_eq!(replica.hard_state.lost_up_to, joined_at);
    }
}

#[test]
fn lost_entries_do_not_change_an_existing_vote() {
    let vote = Some(member_id(3));
    let mut replica = Replica::with(members(1), |_, state| {
        state.current_term = 1;
        state.voted_for = vote;
    });
    replica.receive(from(2, acknowledged(Some(9))));
    assert_eq!(replica.hard_state.voted_for, vote);
}

#[test]
fn lagging_member_accepts_joiners_at_the_position_that_it_lacks() {
    let at = LogId::new(9, 1);
    let replica = Replica::with(members(3), |_, state| state.lost_up_to = Some(at));
    assert_eq!(replica.raft.committed_membership().position, at);
}

/// A virtual machine is reverted with its memory, so its process id does not change.
#[test]
fn only_a_rejection_after_the_match_lowers_the_match_index() {
    let mut leader = Replica::new(members(1)).elected();
    let matched_at = leader.clock;
    leader.clock += 1;
    for (sent_at, resends) in [(matched_at, false), (matched_at + 1, true)] {
        let reply = AppendEntriesReply {
            request: RequestHeader {
                rpc_id: RpcId(1_000),
                sent_at: Instant::from_nanos(sent_at),
                read_round: ReadRound(0),
                timeout_estimate: Duration::ZERO,
                transfer_allowance: Duration::ZERO,
            },
            promise: Duration::ZERO,
            is_eligible_to_lead: true,
            is_slow: false,
            outcome: AppendOutcome::Rejected { prev_log_index: Index(1), hint: LogId::default() },
        };
        let effects = leader.receive(from(2, Body::AppendEntriesReply(reply)));
        let has_entries =
            |body: &Body| matches!(body, Body::AppendEntries(append) if !append.entries.is_empty());
        assert_eq!(effects.sent(has_entries), resends);
    }
}
