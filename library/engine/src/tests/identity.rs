//! Replicas with a new, an outdated or a duplicate data directory.

use littleraft_core::message::Ping;
use littleraft_core::{Change, RaftEvent};

use super::cluster::{Cluster, ELECTION, Settings, first_membership, id, voter};
use super::node::Node;
use super::*;
use crate::event::Event;

const NEW_DIRECTORY: u64 = 100;

fn await_voter(cluster: &mut Cluster, node: usize) {
    cluster.until(|cluster| cluster.nodes[node].raft().is_committed_voter());
}

#[test]
fn requests_on_a_wiped_member_wait_until_it_has_joined() {
    let (mut cluster, leader, wiped) = Cluster::start();
    cluster.propose(leader, "before").unwrap();
    cluster.wipe(wiped, NEW_DIRECTORY);
    let read = cluster.nodes[wiped].read(|journal| journal.commands[0].clone());
    assert_eq!(cluster.propose(wiped, "after"), Ok(2));
    assert_eq!(cluster.wait(read).unwrap(), "before");
    await_voter(&mut cluster, wiped);
}

/// Until then, it may receive a snapshot, which would hide the outcome of a command.
#[test]
fn joiner_holds_proposals_until_its_log_reaches_its_addition() {
    let (mut cluster, leader, wiped) = Cluster::start();
    cluster.wipe(wiped, NEW_DIRECTORY);
    cluster.drop_messages(|message| {
        message.to.directory_id == NEW_DIRECTORY
            && matches!(&message.body, Body::AppendEntries(append) if !append.entries.is_empty())
    });
    let pending = cluster.nodes[wiped].propose("held");
    cluster.until(|cluster| cluster.nodes[wiped].raft().leader().is_some());
    cluster.pass(ELECTION);
    assert!(cluster.nodes[wiped].raft().lacks_entries());
    assert!(cluster.read(leader).unwrap().commands.is_empty());
    cluster.heal();
    assert_eq!(cluster.wait(pending), Ok(1));
}

#[test]
fn message_for_the_lost_directory_is_dropped_without_a_warning() {
    let warns = |cluster, to| {
        let mut engine = engine(Duration::from_secs(60));
        let message = Message {
            cluster,
            to,
            ..heartbeat()
        };
        engine.handle(START, EngineInput::message(message.into()));
        assert_eq!((engine.raft().leader(), engine.raft().term()), (None, 0));
        let mut events = engine.take_outputs(START).events.into_iter();
        events.any(|event| {
            matches!(
                event,
                Event::Raft(RaftEvent::Ignored(..)) | Event::Warning(_)
            )
        })
    };
    assert!(!warns(1, MemberId::new(1, 7)));
    assert!(warns(2, MemberId::new(1, 7)), "another cluster");
    assert!(warns(1, MemberId::new(3, 7)), "another replica");
}

#[test]
fn another_directory_cannot_take_over_a_members_address() {
    let (mut cluster, leader, member) = Cluster::start();
    let mut leftover = cluster.wipe(member, NEW_DIRECTORY);
    await_voter(&mut cluster, member);
    cluster.nodes[member].stop();
    leftover.address = "elsewhere".into();
    cluster.nodes.push(leftover);
    cluster.restart(3).unwrap();
    // The reply to a vote request would stop the leftover process.
    cluster.drop_messages(|message| matches!(message.body, Body::RequestVote(_)));
    cluster.pass(10 * ELECTION);
    let engine = &cluster.nodes[leader].engine;
    let route = |node: usize| {
        let mut routes = engine.routes();
        routes.find_map(|(id, at)| (id == cluster.nodes[node].id()).then(|| at.to_string()))
    };
    assert_eq!(route(member), Some(voter(member).address));
    assert_eq!(route(3).as_deref(), Some("elsewhere"), "its pings arrive");
    let recorded = engine.raft().membership().member(id(member)).unwrap();
    assert_eq!(recorded.address, voter(member).address);
    assert!(!engine.others_form_majority());

    cluster.heal();
    assert_eq!(cluster.await_stop(3), StopReason::Replaced);
    cluster.restart(member).unwrap();
    assert_eq!(cluster.propose(member, "x"), Ok(1));
}

#[test]
fn sole_initial_member_stops_after_a_second_bootstrap() {
    let (mut cluster, founder, _) = <Cluster>::start_with(1, |_| {});
    for _ in 0..2 {
        let new = cluster.add_node();
        cluster.change(founder, Change::Add(voter(new))).unwrap();
    }
    cluster.propose(founder, "x").unwrap();
    cluster.wipe(founder, 2);
    cluster.enter(founder, &first_membership(2, 1));
    let reason = cluster.await_stop(founder);
    let leader = cluster.leader();
    assert!(matches!(reason, StopReason::ClusterConflict { .. }));
    assert_eq!(cluster.propose(leader, "y"), Ok(2));
}

/// Returns whether replica 1 of cluster 2 stops at a ping from cluster 1 to `to`.
fn stops(first: &SnapshotMeta, to: MemberId, settings_hash: u64, is_caught_up: bool) -> bool {
    let (own, address) = (MemberId::new(1, 2), voter(0).address);
    let ping = Ping {
        source: voter(1).address,
        target: address.clone(),
        missing: Vec::new(),
        is_caught_up,
        settings_hash,
        ..Ping::default()
    };
    let (storage, settings) = (
        MemoryStorage::new(),
        Settings::<journal::Journal>::default(),
    );
    let mut node = Node::start(own, address, storage, first, &settings, START).unwrap();
    let message = Message {
        to,
        body: Body::Ping(ping.into()),
        ..heartbeat()
    };
    node.inbox.push(EngineInput::message(message.into()));
    node.tick(START);
    node.stopped.is_some()
}

#[test]
fn only_an_original_with_a_leader_stops_a_duplicate() {
    let (sole, old) = (first_membership(2, 1), MemberId::new(1, 1));
    let hash = sole.membership.settings_hash;
    assert!(stops(&sole, old, hash, true));
    assert!(!stops(&sole, old, hash, false), "it has no leader");
    assert!(!stops(&sole, old, 7, true), "it has other settings");
    assert!(!stops(&sole, MemberId::new(3, 3), hash, true), "another id");
    assert!(stops(&sole, MemberId::new(1, 0), hash, true), "added again");
    assert!(
        !stops(&sole, MemberId::new(1, 2), hash, true),
        "same directory"
    );
}

#[test]
fn restored_recovered_or_larger_cluster_is_never_a_duplicate() {
    let original = first_membership(1, 1).membership.settings_hash;
    // A restore stores a hash of the backup, and a recovery stores the new cluster id.
    let mut restored = first_membership(2, 1);
    restored.membership.settings_hash = 2;
    for first in [restored, first_membership(2, 3)] {
        for hash in [original, first.membership.settings_hash] {
            assert!(!stops(&first, MemberId::new(1, 1), hash, true));
        }
    }
}
