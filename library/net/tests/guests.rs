//! Tests for members that the other side has no record of, or has an outdated address for.

mod common;

use common::*;
use little_raft_core::ReplicaId;

/// Replica 9 was added while replica 2 was offline, and is the only replica that can inform it.
#[test]
fn unknown_member_is_accepted_as_guest() {
    let (two, nine) = (listen(), listen());
    let second = address(&two);
    let two = start(two, hello(2), peers([(1, "127.0.0.1:1")]));
    let nine = start_member(nine, hello(9), peers([(2, &second)]));
    nine.tcp.send(ReplicaId(2), read(9, 2, 1));
    assert_eq!(two.recorder.wait_messages(1), [read(9, 2, 1)]);
    two.tcp.send(ReplicaId(9), read(2, 9, 2));
    assert_eq!(nine.recorder.wait_messages(1), [read(2, 9, 2)]);
}

/// A replica that advertises no address does not consider itself a member, so the rejection states
/// that it must be added first.
#[test]
fn dialer_without_address_is_rejected() {
    let (two, nine) = (listen(), listen());
    let second = address(&two);
    let two = start(two, hello(2), peers([(1, "127.0.0.1:1")]));
    let _nine = start(nine, hello(9), peers([(2, &second)]));
    two.recorder
        .wait_rejection("replica 9 is not a member here");
}

#[test]
fn moved_peer_is_reached_at_advertised_address() {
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

/// Two of three members have moved at the same time and have only each other's old address. Replica
/// 1 must relay their new addresses.
#[test]
fn new_addresses_are_relayed() {
    let nowhere = "127.0.0.1:1";
    let one = listen();
    let first = address(&one);
    let _one = start_member(one, hello(1), peers([(2, nowhere), (3, nowhere)]));
    let two = start_member(listen(), hello(2), peers([(1, &first), (3, nowhere)]));
    let three = start_member(listen(), hello(3), peers([(1, &first), (2, nowhere)]));
    for (from, to, id) in [(&two, &three, 3), (&three, &two, 2)] {
        until("the moved member is reached", || {
            from.tcp.send(ReplicaId(id), read(5 - id, id, 1));
            to.recorder.with(|record| !record.messages.is_empty())
        });
    }
}

/// Guests are limited because each has its own threads and queues.
#[test]
fn oldest_guest_is_evicted_at_limit() {
    let two = listen();
    let second = address(&two);
    let two = start(two, hello(2), peers([]));
    let guests: Vec<End> = (10..19)
        .map(|id| {
            let guest = start_member(listen(), hello(id), peers([(2, &second)]));
            guest.tcp.send(ReplicaId(2), read(id, 2, id));
            two.recorder.wait("the guest's message", |record| {
                record.messages.contains(&read(id, 2, id)).then_some(())
            });
            // Otherwise the guest would be admitted again immediately after its eviction.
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
    assert_eq!(two.tcp.counts().dropped, dropped + 1, "guest not evicted");
    two.tcp.send(ReplicaId(18), read(2, 18, 1));
    assert_eq!(guests[8].recorder.wait_messages(1), [read(2, 18, 1)]);
}
