//! Tests with members that the other side does not know, or knows at another address.

mod common;

use common::*;
use little_raft_core::ReplicaId;

/// Replica 9 was added while replica 2 was away. Only replica 9 can tell replica 2 about that.
#[test]
fn a_member_that_is_not_known_yet_is_accepted_and_answered() {
    let (two, nine) = (listen(), listen());
    let second = address(&two);
    let two = start(two, hello(2), peers([(1, "127.0.0.1:1")]));
    let nine = start_member(nine, hello(9), peers([(2, &second)]));
    nine.tcp.send(ReplicaId(2), read(9, 2, 1));
    assert_eq!(two.recorder.wait_messages(1), [read(9, 2, 1)]);
    two.tcp.send(ReplicaId(9), read(2, 9, 2));
    assert_eq!(nine.recorder.wait_messages(1), [read(2, 9, 2)]);
}

/// A replica that gives no address does not know that it is a member. The refusal says that it must be added first.
#[test]
fn a_dialer_that_gives_no_address_is_refused() {
    let (two, nine) = (listen(), listen());
    let second = address(&two);
    let two = start(two, hello(2), peers([(1, "127.0.0.1:1")]));
    let _nine = start(nine, hello(9), peers([(2, &second)]));
    two.recorder.wait_refusal("replica 9 is not a member here");
}

#[test]
fn a_peer_that_moved_is_answered_where_it_says_it_is() {
    let (one, two) = (listen(), listen());
    let second = address(&two);
    let two = start(two, hello(2), peers([(1, "127.0.0.1:1")]));
    let one = start_member(one, hello(1), peers([(2, &second)]));
    one.tcp.send(ReplicaId(2), read(1, 2, 1));
    two.recorder.wait_messages(1);
    // A failed dial of the old address drops the queued messages, so keep sending.
    until("the reply arrives", || {
        two.tcp.send(ReplicaId(1), read(2, 1, 2));
        one.recorder
            .with(|record| record.messages.contains(&read(2, 1, 2)))
    });
}

/// A majority of three has moved at once, and knows only old addresses of each other. Fails if replica 1 does not tell them
/// what it has heard.
#[test]
fn members_that_moved_hear_of_each_other_from_a_third() {
    let nowhere = "127.0.0.1:1";
    let one = listen();
    let first = address(&one);
    let _one = start_member(one, hello(1), peers([(2, nowhere), (3, nowhere)]));
    let two = start_member(listen(), hello(2), peers([(1, &first), (3, nowhere)]));
    let three = start_member(listen(), hello(3), peers([(1, &first), (2, nowhere)]));
    for (from, to, id) in [(&two, &three, 3), (&three, &two, 2)] {
        until("it is found", || {
            from.tcp.send(ReplicaId(id), read(5 - id, id, 1));
            to.recorder.with(|record| !record.messages.is_empty())
        });
    }
}

/// The number of guests has a limit because each guest has its own threads and queues.
#[test]
fn at_most_eight_guests_are_accepted() {
    let two = listen();
    let second = address(&two);
    let two = start(two, hello(2), peers([]));
    let guests: Vec<End> = (10..19)
        .map(|id| {
            let guest = start_member(listen(), hello(id), peers([(2, &second)]));
            guest.tcp.send(ReplicaId(2), read(id, 2, id));
            two.recorder.wait("its message", |record| {
                record.messages.contains(&read(id, 2, id)).then_some(())
            });
            // Otherwise it would come back as soon as it has given way.
            guest.tcp.set_own_address("");
            guest
        })
        .collect();
    // One connection of the last guest may deliver while the other is still evicting the first.
    until("the first guest is evicted", || {
        !two.tcp.peers().contains(&ReplicaId(10))
    });
    let dropped = two.tcp.counts().dropped;
    two.tcp.send(ReplicaId(10), read(2, 10, 1));
    assert_eq!(two.tcp.counts().dropped, dropped + 1, "the first gave way");
    two.tcp.send(ReplicaId(18), read(2, 18, 1));
    assert_eq!(guests[8].recorder.wait_messages(1), [read(2, 18, 1)]);
}
