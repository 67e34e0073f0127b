//! How a leader acts on evidence that a replica was rolled back.

use littleraft_core::message::{AppendEntriesReply, AppendOutcome, Body, Stamp};
use littleraft_core::{LogId, Message, RaftEvent, ReplicaId, State, StepDown};

use super::replica::{Replica, empty_append, from, members};

fn rival(bound_in: u64) -> Message {
    Message {
        bound_in,
        ..from(2, Body::AppendEntries(empty_append()))
    }
}

#[test]
fn leader_with_the_older_membership_stops_permanently() {
    let mut leader = Replica::new(members(5)).elected();
    assert!(
        leader
            .receive(rival(6))
            .events
            .contains(&RaftEvent::RolledBack)
    );
    assert_eq!(leader.raft.state(), State::Follower);
    let mut restarted = Replica::with(members(5), |_, state| *state = leader.hard_state);
    assert!(!restarted.campaigns() && !restarted.grants_pre_vote());
}

#[test]
fn leader_with_the_newer_membership_notifies_its_rival() {
    let mut leader = Replica::new(members(5)).elected();
    assert!(
        leader
            .receive(rival(4))
            .sent(|body| matches!(body, Body::Heartbeat(_)))
    );
    assert_eq!(leader.raft.state(), State::Leader);
}

#[test]
fn tie_between_leaders_starts_a_new_term() {
    for version in [0, 5] {
        let mut leader = Replica::new(members(5)).elected();
        let event = RaftEvent::SteppedDown(StepDown::RivalLeader(ReplicaId(2)));
        assert!(leader.receive(rival(version)).events.contains(&event));
        assert_eq!(leader.raft.term(), 2);
        assert!(leader.campaigns());
    }
}

/// A virtual machine is reverted with its memory, so its incarnation number does not change.
#[test]
fn only_a_rejection_after_the_match_lowers_the_match_index() {
    let mut leader = Replica::new(members(1)).elected();
    let matched_at = leader.clock;
    leader.clock += 1;
    for (sent, resends) in [(matched_at, false), (matched_at + 1, true)] {
        let reply = AppendEntriesReply {
            stamp: Stamp {
                number: 1_000,
                sent,
                round: 0,
                estimate: 0,
            },
            promise: 0,
            is_eligible_to_lead: true,
            applied: 0,
            outcome: AppendOutcome::Rejected {
                prev: 1,
                hint: LogId::default(),
            },
        };
        let effects = leader.receive(from(2, Body::AppendEntriesReply(reply)));
        let has_entries =
            |body: &Body| matches!(body, Body::AppendEntries(it) if !it.entries.is_empty());
        assert_eq!(effects.sent(has_entries), resends);
    }
}
