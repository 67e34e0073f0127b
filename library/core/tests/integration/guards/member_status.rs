//! How bootstrap, removal, replacement and data loss affect a replica's rights.

use std::time::Duration;

use littleraft_core::message::{AppendEntries, Body};
use littleraft_core::{Input, LogId, Membership, RaftEvent, ReplicaId, Vote};

use super::replica::{Replica, empty_append, from, members, members_of, pre_vote, rebound};

fn wiped() -> Replica {
    Replica::with(rebound(1, 1), |_, state| state.replaced_in = Some(1))
}

fn acknowledged(acknowledged: Option<u64>) -> Body {
    Body::AppendEntries(AppendEntries {
        acknowledged,
        ..empty_append()
    })
}

#[test]
fn only_a_new_initial_member_waits_before_voting() {
    let votes = |membership: Membership, vote| {
        let mut replica = Replica::with(membership, |config, state| {
            config.bootstrap_wait = Duration::from_secs(10);
            (state.term, state.vote) = (1, vote);
        });
        replica.grants_pre_vote()
    };
    assert!(!votes(members(1), None));
    assert!(votes(members(1), Some(Vote::new(ReplicaId(3), 103))));
    assert!(votes(members_of(1, &[2, 3]), None));
}

#[test]
fn removed_replica_does_not_campaign() {
    let mut replica = Replica::new(members(1));
    replica.receive(from(2, Body::Removed(2)));
    assert!(!replica.campaigns());
}

#[test]
fn removal_does_not_let_a_wiped_replica_vote() {
    let mut replica = wiped();
    replica.receive(from(2, Body::Removed(2)));
    assert!(!replica.grants_pre_vote());
}

#[test]
fn joining_replica_ignores_the_removal_of_its_predecessor() {
    let effects = Replica::new(rebound(1, 1)).receive(from(2, Body::Removed(2)));
    assert!(!effects.events.contains(&RaftEvent::Removed));
}

#[test]
fn only_members_announce_removals_and_only_committed_ones() {
    let announces = |replica: &mut Replica| {
        let effects = replica.receive(pre_vote(3));
        effects.sent(|body| matches!(body, Body::Removed(_)))
    };
    assert!(!announces(&mut Replica::new(members_of(1, &[2]))));
    let mut replica = Replica::new(members(1));
    replica.append(members_of(2, &[1, 2]), 0);
    assert!(!announces(&mut replica));
    replica.append(members_of(3, &[1, 2]), 2);
    assert!(announces(&mut replica));
}

#[test]
fn replacement_is_announced_once_it_is_committed() {
    let mut replica = Replica::new(members(1));
    for (version, committed) in [(2, 0), (3, 1)] {
        replica.append(rebound(version, 3), committed);
        let effects = replica.receive(pre_vote(3));
        let is_announced = effects.sent(|body| matches!(body, Body::Replaced(_)));
        assert_eq!(is_announced, committed == 1);
    }
}

#[test]
fn only_a_committed_binding_overrides_a_replacement_notice() {
    for committed in [0, 1] {
        let mut replica = Replica::new(rebound(1, 1));
        replica.append(members(2), committed);
        replica.receive(from(3, Body::Replaced(1)));
        assert_eq!(replica.hard_state.replaced_in.is_none(), committed == 1);
    }
}

#[test]
fn wiped_replica_campaigns_once_its_log_binds_it() {
    let mut replica = wiped();
    assert!(!replica.campaigns());
    replica.append(members(2), 0);
    assert!(replica.campaigns());
}

#[test]
fn replacement_is_forgotten_once_the_new_binding_is_committed() {
    for committed in [0, 1] {
        let mut replica = wiped();
        replica.append(members(2), committed);
        // The next write persists the status.
        replica.append(members(3), committed);
        assert_eq!(replica.hard_state.replaced_in.is_none(), committed == 1);
    }
}

#[test]
fn divergence_is_reported_once_it_is_durable() {
    let mut replica = Replica::new(members(1));
    replica.append(members(2), 1);
    let (now, raft) = (replica.now(), &mut replica.raft);
    let at = LogId::new(1, 2);
    let writes = [LogId::default(), at].map(|prev| {
        let append = AppendEntries {
            prev,
            ..empty_append()
        };
        let mut message = from(3, Body::AppendEntries(append));
        message.term = 2;
        raft.step(now, Input::Message(message.into()));
        raft.outputs(now).write.expect("hard state should change")
    });
    let reported = writes.map(|write| {
        let events = replica.step(Input::Synced(write.number)).events;
        events.contains(&RaftEvent::ClusterLostEntries(at))
    });
    assert_eq!(reported, [false, true]);
}

#[test]
fn leader_can_withdraw_its_report_of_lost_entries() {
    let mut replica = Replica::new(members(1));
    replica.receive(from(2, acknowledged(Some(9))));
    assert_eq!(replica.hard_state.lost_up_to, Some(LogId::new(9, 1)));
    replica.receive(from(2, acknowledged(None)));
    assert_eq!(replica.hard_state.lost_up_to, None);
}

#[test]
fn lost_entries_do_not_change_an_existing_vote() {
    let vote = Some(Vote::new(ReplicaId(3), 103));
    let mut replica = Replica::with(members(1), |_, state| (state.term, state.vote) = (1, vote));
    replica.receive(from(2, acknowledged(Some(9))));
    assert_eq!(replica.hard_state.vote, vote);
}
