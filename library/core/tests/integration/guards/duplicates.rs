//! The evidence on which a duplicate cluster stops.

use littleraft_core::message::Body;
use littleraft_core::{InstanceId, Message, RaftEvent, ReplicaId};

use super::replica::{Effects, INSTANCE, Replica, empty_append, from, members, pre_vote};

/// Returns a heartbeat from the leader of an older instance, for an earlier directory of replica 1.
fn evidence() -> Message {
    Message {
        instance: Some(InstanceId {
            created: 0,
            ..INSTANCE
        }),
        to_directory_id: Some(901),
        bound_in: 2,
        ..from(4, Body::AppendEntries(empty_append()))
    }
}

fn stops(effects: &Effects) -> bool {
    effects.reported(|event| matches!(event, RaftEvent::Duplicate(_)))
}

fn notifies(effects: &Effects) -> bool {
    effects.sent(|body| matches!(body, Body::Duplicate(_)))
}

fn ignores(mut replica: Replica, message: &Message) -> bool {
    (0..10)
        .map(|_| replica.receive(message.clone()))
        .all(|effects| !stops(&effects) && !notifies(&effects))
}

#[test]
fn repeated_evidence_stops_all_members() {
    let mut first = Replica::new(members(1));
    let effects = [(); 5].map(|()| first.receive(evidence()));
    assert_eq!(
        effects.each_ref().map(notifies),
        [false, true, true, true, true]
    );
    assert_eq!(
        effects.each_ref().map(stops),
        [false, false, false, false, true]
    );

    let notification = from(2, Body::Duplicate(ReplicaId(4)));
    assert!(stops(
        &Replica::new(members(1)).receive(notification.clone())
    ));
    assert!(ignores(
        Replica::new(members(1)),
        &Message {
            instance: None,
            ..notification
        }
    ));
}

#[test]
fn duplicate_with_an_earlier_clock_does_not_stop_the_original() {
    let changes: [fn(&mut Message); 5] = [
        |leaderless| leaderless.body = pre_vote(4).body,
        |unbound| unbound.to_directory_id = None,
        |same_directory| same_directory.to_directory_id = Some(101),
        |same_history| same_history.bound_in = 1,
        |mutual| mutual.from = ReplicaId(2),
    ];
    for change in changes {
        let mut message = evidence();
        change(&mut message);
        assert!(ignores(Replica::new(members(1)), &message), "{message:?}");
    }
}

#[test]
fn only_a_member_that_bootstrapped_acts_on_evidence() {
    let restored = Replica::with(members(1), |config, _| config.is_restored = true);
    assert!(ignores(restored, &evidence()));
    let joined = Replica::with(members(1), |config, _| config.has_joined = true);
    assert!(ignores(joined, &evidence()));
}
