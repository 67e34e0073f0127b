//! Replicas with a new, an outdated or a duplicate data directory.

use std::time::Duration;

use littleraft_core::message::{Body, Ping};
use littleraft_core::{Change, MemberId, Message, RaftEvent, SnapshotMeta};

use super::fixture::{
    Cluster, ELECTION_TIMEOUT, Journal, Node, SECOND, Settings, Tasks, TestDisk, heartbeat, id,
    initial_snapshot_meta, voter,
};
use crate::Replica;
use crate::error::FatalCause;
use crate::status::Event;
use crate::status::event::detail::Detail;

const NEW_DIRECTORY: u64 = 100;

fn await_voter(cluster: &mut Cluster, node: usize) {
    cluster.until(|cluster| cluster.nodes[node].status().is_voter);
}

#[test]
fn requests_on_a_wiped_member_wait_until_it_has_joined() {
    let (mut cluster, leader, wiped) = Cluster::start();
    cluster.propose(leader, "before").unwrap();
    cluster.wipe(wiped, NEW_DIRECTORY);
    let read = cluster.nodes[wiped].replica.read(|journal| journal.commands[0].clone());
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
    cluster.until(|cluster| cluster.nodes[wiped].status().leader.is_some());
    cluster.advance(ELECTION_TIMEOUT);
    assert!(cluster.nodes[wiped].tasks.host.observed().lacks_entries);
    assert!(cluster.read(leader).unwrap().commands.is_empty());
    cluster.heal();
    assert_eq!(cluster.wait(pending), Ok(1));
}

#[test]
fn message_for_the_lost_directory_is_dropped_without_a_warning() {
    let warns = |cluster, to| {
        let mut node = <Node>::scripted(60 * SECOND);
        let message = Message { cluster, to, ..heartbeat() };
        node.deliver(message);
        assert_eq!((node.status().leader, node.status().term), (None, 0));
        node.events.iter().any(|event| {
            matches!(event.detail(), Some(Detail::Raft(RaftEvent::Ignored(..))))
                || matches!(event, Event::Warning(_))
        })
    };
    assert!(!warns(1, MemberId::new(1, 7)));
    assert!(warns(2, MemberId::new(1, 7)), "another cluster");
    assert!(warns(1, MemberId::new(3, 7)), "another replica");
}

#[test]
fn another_directory_cannot_take_over_a_members_address() {
    let (mut cluster, leader, member) = Cluster::start();
    let leftover = cluster.nodes[member].disk.clone();
    cluster.wipe(member, NEW_DIRECTORY);
    await_voter(&mut cluster, member);
    cluster.nodes[member].tasks.crash();
    let builder = Replica::builder(id(member)).idle("elsewhere");
    let tasks = Tasks::new(0, cluster.elapsed);
    cluster.nodes.push(Node::new(builder, Journal::default, leftover, &cluster.settings, tasks));
    // The reply to a vote request would stop the leftover process.
    cluster.drop_messages(move |message| {
        matches!(message.body, Body::RequestVote(_)) || message.to.replica == id(member)
    });
    cluster.advance(10 * ELECTION_TIMEOUT);
    let is_sent_to = |directory_id, address: &str| {
        cluster
            .dropped
            .iter()
            .any(|(to, message)| message.to.directory_id == directory_id && to == address)
    };
    assert!(is_sent_to(NEW_DIRECTORY, &voter(member).address));
    assert!(!is_sent_to(NEW_DIRECTORY, "elsewhere"));
    assert!(is_sent_to(id(member).0, "elsewhere"), "its pings arrive");
    let status = cluster.nodes[leader].status();
    assert_eq!(status.membership.members[member].address, voter(member).address);
    assert!(!status.others_form_majority);

    cluster.heal();
    assert_eq!(cluster.await_stop(3), FatalCause::Replaced.into());
    cluster.restart(member);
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
    cluster.restart_on(
        founder,
        TestDisk::of_member(MemberId::new(1, 2), &initial_snapshot_meta(2, 1)),
    );
    let reason = cluster.await_stop(founder);
    let leader = cluster.leader();
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::ClusterConflict { .. })));
    assert_eq!(cluster.propose(leader, "y"), Ok(2));
}

/// Returns whether replica 1 of cluster 2 stops at a ping from cluster 1 to `to`.
fn stops(first: &SnapshotMeta, to: MemberId, settings_hash: u64, is_caught_up: bool) -> bool {
    let own = MemberId::new(1, 2);
    let address = voter(0).address;
    let ping = Ping {
        source: voter(1).address,
        target: address.clone(),
        missing: Vec::new(),
        is_caught_up,
        settings_hash,
        ..Ping::default()
    };
    let mut node =
        <Node>::start(0, TestDisk::of_member(own, first), &Settings::default(), Duration::ZERO);
    let message = Message { to, body: Body::Ping(ping.into()), ..heartbeat() };
    node.deliver(message);
    node.status().stopped.is_some()
}

#[test]
fn only_an_original_with_a_leader_stops_a_duplicate() {
    let sole = initial_snapshot_meta(2, 1);
    let old = MemberId::new(1, 1);
    let hash = sole.membership.settings_hash;
    assert!(stops(&sole, old, hash, true));
    assert!(!stops(&sole, old, hash, false), "it has no leader");
    assert!(!stops(&sole, old, 7, true), "it has other settings");
    assert!(stops(&sole, MemberId::new(3, 3), hash, true), "another id at this address");
    let mut elsewhere = sole.clone();
    elsewhere.membership.members[0].address = "elsewhere".into();
    assert!(!stops(&elsewhere, MemberId::new(3, 3), hash, true), "a stale name leads here");
    assert!(stops(&sole, MemberId::new(1, 0), hash, true), "added again");
    assert!(!stops(&sole, MemberId::new(1, 2), hash, true), "same directory");
}

#[test]
fn restored_recovered_or_larger_cluster_is_never_a_duplicate() {
    let original = initial_snapshot_meta(1, 1).membership.settings_hash;
    // A restore stores a hash of the backup, and a recovery stores the new cluster id.
    let mut restored = initial_snapshot_meta(2, 1);
    restored.membership.settings_hash = 2;
    for first in [restored, initial_snapshot_meta(2, 3)] {
        for hash in [original, first.membership.settings_hash] {
            assert!(!stops(&first, MemberId::new(1, 1), hash, true));
        }
    }
}
