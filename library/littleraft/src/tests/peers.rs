//! Messages from misconfigured peers.

use littleraft_core::message::{AppendEntries, Body, Ping};
use littleraft_core::{ClusterTime, Message};

use super::fixture::{Node, SECOND, empty_append, heartbeat};

fn ping(source: &str) -> Box<Ping> {
    Box::new(Ping { source: source.into(), target: "1".into(), ..Ping::default() })
}

/// Returns the addresses to which a replica replies.
fn replies(messages: impl IntoIterator<Item = Message>) -> Vec<String> {
    let mut node = <Node>::scripted(SECOND);
    for message in messages {
        node.deliver(message);
    }
    let pongs = node.sent.try_iter().filter(|(_, message)| matches!(message.body, Body::Pong(..)));
    pongs.map(|(address, _)| address).collect()
}

fn foreign_ping(port: u32) -> Message {
    Message { cluster: 2, body: Body::Ping(ping(&format!("host:{port}"))), ..heartbeat() }
}

#[test]
fn replies_to_other_clusters_are_limited() {
    assert_eq!(replies((0..100).map(foreign_ping)).len(), 16);
}

#[test]
fn each_warning_has_its_own_rate_limit() {
    let mut node = <Node>::scripted(SECOND);
    for count in 1..=2 {
        for port in [1, 1, 2, 1, 2] {
            node.deliver(foreign_ping(port));
        }
        assert_eq!(["host:1", "host:2"].map(|peer| node.count_warnings(peer)), [count; 2]);
        node.advance(60 * SECOND);
    }
}

#[test]
fn peer_with_a_wrong_own_address_receives_a_reply() {
    let mut own = ping("1");
    own.target = "2".into();
    let bodies = [Body::Pong(own, Vec::new()), Body::Ping(ping("wrong"))];
    let messages = bodies.map(|body| Message { body, ..heartbeat() });
    assert_eq!(replies(messages), ["2", "wrong"]);
}

#[test]
fn leader_of_another_cluster_does_not_set_the_time() {
    let mut node = <Node>::scripted(SECOND);
    node.deliver(heartbeat());
    let before = node.status().time;
    let body = Body::AppendEntries(AppendEntries {
        time: ClusterTime::from_nanos(1 << 62),
        ..empty_append()
    });
    node.deliver(Message { cluster: 2, body, ..heartbeat() });
    assert_eq!(node.status().time, before);
}
