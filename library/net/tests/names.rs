//! Host names whose records are stale, missing or ambiguous.

mod common;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use littleraft_core::Message;
use littleraft_core::join::JoinRequest;
use littleraft_core::message::Body;
use littleraft_net::{Options, Security};
use littleraft_test_support::until;
use parking_lot::Mutex;

use common::*;

/// The records of each name, and the number of lookups since they were published.
static DNS: Mutex<BTreeMap<&str, (Vec<SocketAddr>, u32)>> = Mutex::new(BTreeMap::new());

fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    let mut dns = DNS.lock();
    let (records, lookups) = dns.get_mut(name).unwrap();
    *lookups += 1;
    if records.is_empty() {
        return Err(io::Error::other("DNS is down"));
    }
    Ok(records.clone())
}

fn publish(name: &'static str, addresses: &[&str]) {
    let records = addresses.iter().map(|address| address.parse().unwrap());
    DNS.lock().insert(name, (records.collect(), 0));
}

/// Waits until one of the two links to `name` has acted on a lookup, and started another one.
fn await_lookups(name: &str) {
    until("the name is resolved again", || DNS.lock()[name].1 > 2);
}

fn endpoint() -> Endpoint {
    start(listen_with(Options { resolve, idle_timeout: NEVER, ..Options::default() }))
}

/// Waits until both links to `name` are connected to `recipient`.
fn connect(sender: &Endpoint, name: &str, recipient: &Endpoint) {
    let before = recipient.recorder.with(|record| record.messages.len());
    sender.send(name, read(1, 2, 1));
    sender.send(name, append(1, 2, 1, Default::default()));
    recipient.recorder.wait_messages(before + 2);
}

fn repeat_until_received(sender: &Endpoint, name: &str, message: &Message, recipient: &Endpoint) {
    until("the message arrives", || {
        sender.send(name, message.clone());
        recipient.recorder.with(|record| record.messages.contains(message))
    });
}

/// The address shows, for example, that a name leads to IPv6 while the peer listens on IPv4.
#[test]
fn failed_connection_names_the_resolved_address() {
    let sender = endpoint();
    publish("closed:1", &["127.0.0.1:1"]);
    sender.send("closed:1", read(1, 2, 1));
    sender.wait_unreachable("cannot connect to 127.0.0.1:1", 1);
}

#[test]
fn connection_follows_its_name_to_another_host() {
    let sender = endpoint();
    let old = endpoint();
    let new = endpoint();
    publish("stale:1", &[&old.address]);
    connect(&sender, "stale:1", &old);
    publish("stale:1", &[&new.address]);
    for message in [read(1, 2, 2), append(1, 2, 2, Default::default())] {
        repeat_until_received(&sender, "stale:1", &message, &new);
    }
}

#[test]
fn connection_is_kept_without_a_better_record() {
    let sender = endpoint();
    let peer = endpoint();
    let other = endpoint();
    let changes = [
        ("down:1", vec![]),
        ("refused:1", vec!["127.0.0.1:1"]),
        ("extended:1", vec![&other.address, &peer.address]),
    ];
    for (name, records) in &changes {
        publish(name, &[&peer.address]);
        connect(&sender, name, &peer);
        publish(name, records);
    }
    changes.iter().for_each(|(name, _)| await_lookups(name));
    assert_eq!(sender.recorder.with(|record| record.unreachable.clone()), []);
}

#[test]
fn joiner_tries_every_host_of_a_name() {
    let joiner = endpoint();
    let other_joiner = endpoint();
    let member = endpoint();
    publish("service:1", &[&joiner.address, &other_joiner.address, &member.address]);
    let request = JoinRequest {
        address: joiner.address.clone(),
        witness: false,
        token_hash: None,
        may_add: true,
        initial_members: Vec::new(),
    };
    let request = message(4, 0, Body::Join(request.into()));
    for recipient in [&other_joiner, &member] {
        repeat_until_received(&joiner, "service:1", &request, recipient);
    }
}

#[test]
fn two_names_of_one_peer_keep_their_connections() {
    let sender = endpoint();
    let peer = endpoint();
    for name in ["first:1", "second:1"] {
        publish(name, &[&peer.address]);
        connect(&sender, name, &peer);
    }
    await_lookups("first:1");
    assert_eq!(sender.recorder.with(|record| record.unreachable.clone()), []);
}

/// A connection to the wildcard address would stay on this host, although it is not loopback.
#[test]
fn name_beyond_loopback_is_not_dialed_without_tls() {
    let options = Options { resolve: |_| Ok(vec![([0, 0, 0, 0], 1).into()]), ..Options::default() };
    let endpoint = start(listen_with(options));
    endpoint.send("elsewhere:1", read(1, 2, 1));
    endpoint.wait_unreachable("without a secret, anyone on the network of 0.0.0.0:1", 1);
}

/// TCP cannot connect to a multicast address, so nothing leaves this host.
#[test]
fn unusable_address_of_a_name_does_not_hide_a_crash() {
    let security = Security { tls: None, allows_unauthenticated: true };
    let dialer = start(listen_with(Options { resolve, ..Options::default() }).secured_by(security));
    let peer = start(listen());
    publish("crashing:1", &[&peer.address, "224.0.0.1:1"]);
    dialer.send("crashing:1", read(1, 2, 1));
    peer.recorder.wait_messages(1);
    drop(peer);
    dialer.recorder.wait("the crash", |record| record.crashed.first().cloned());
}
