//! When a member sends a removal notice, and when the recipient accepts it.

use littleraft_core::message::Body;
use littleraft_core::{LogId, RaftEvent};

use super::replica::{Replica, from, members, members_of, pre_vote, replaced};

/// Delivers a notice from a member that has committed `index`, and returns whether it is accepted.
fn accepts_notice(replica: &mut Replica, index: u64) -> bool {
    let notice = Body::Removed { committed: LogId::new(index, 1), is_replaced: false };
    let effects = replica.receive(from(2, notice));
    effects.events.contains(&RaftEvent::Removed)
}

/// Returns `is_replaced` from the notice that a pre-vote of replica 3 causes, if there is one.
fn notice(replica: &mut Replica) -> Option<bool> {
    let mut messages = replica.receive(pre_vote(3)).messages.into_iter();
    messages.find_map(|message| match message.body {
        Body::Removed { is_replaced, .. } => Some(is_replaced),
        _ => None,
    })
}

#[test]
fn removed_replica_does_not_campaign() {
    let mut replica = Replica::new(members(1));
    assert!(accepts_notice(&mut replica, 2));
    assert!(!replica.campaigns());
}

#[test]
fn notice_from_before_the_latest_membership_is_ignored() {
    let mut replica = Replica::new(members(1));
    replica.append(members_of(2, &[2, 3]), 0);
    replica.append(members(3), 0);
    assert!(!accepts_notice(&mut replica, 1));
    assert!(accepts_notice(&mut replica, 3));
}

#[test]
fn notice_from_before_the_join_is_ignored() {
    let accepted_at = Some(LogId::new(5, 1));
    let mut replica = Replica::with(members(3), |_, state| state.lost_up_to = accepted_at);
    assert!(!accepts_notice(&mut replica, 4));
    assert!(accepts_notice(&mut replica, 6));
}

#[test]
fn only_members_announce_removals_and_only_committed_ones() {
    assert_eq!(notice(&mut Replica::new(members_of(1, &[2]))), None);
    let mut replica = Replica::new(members(1));
    replica.append(members_of(2, &[1, 2]), 0);
    assert_eq!(notice(&mut replica), None);
    replica.append(members_of(3, &[1, 2]), 2);
    assert_eq!(notice(&mut replica), Some(false));
}

#[test]
fn replacement_is_announced_once_it_is_committed() {
    let mut replica = Replica::new(members(1));
    replica.append(replaced(2, 3), 0);
    assert_eq!(notice(&mut replica), None);
    replica.append(replaced(3, 3), 2);
    assert_eq!(notice(&mut replica), Some(true));
}
