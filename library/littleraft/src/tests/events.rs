//! The events of a replica, including the cause that each event reports.

use littleraft_core::{Campaign, Change, RaftEvent, StepDown, VoteRejection};

use super::fixture::{Cluster, ELECTION_TIMEOUT, id, voter};
use crate::status::Event;
use crate::status::event::detail::Detail;

#[track_caller]
fn await_event(cluster: &mut Cluster, node: usize, matches: impl Fn(&Event) -> bool) {
    cluster.until(|cluster| cluster.nodes[node].events.iter().any(&matches));
}

#[track_caller]
fn await_raft_event(cluster: &mut Cluster, node: usize, expected: RaftEvent) {
    let expected = Event::from(Detail::Raft(expected));
    await_event(cluster, node, |event| *event == expected);
}

#[test]
fn election_events_report_their_causes() {
    let (mut cluster, first, _) = Cluster::start();
    cluster.transfer(first, None).unwrap();
    let second = cluster.leader();
    let step_down = StepDown::Transferred(id(second), littleraft_core::TransferReason::Requested);
    await_raft_event(&mut cluster, first, RaftEvent::SteppedDown(step_down));
    let campaign = Campaign::Transfer(id(first));
    await_raft_event(&mut cluster, second, RaftEvent::ElectionStarted(campaign));

    cluster.isolate(second);
    await_raft_event(&mut cluster, second, RaftEvent::SteppedDown(StepDown::NoContact));
    let third = cluster.await_successor(second);
    await_event(&mut cluster, third, |event| match *event {
        Event::ElectionStarted { cause: Campaign::Silence(leader, time), .. } => {
            leader == Some(id(second)) && time >= ELECTION_TIMEOUT
        }
        _ => false,
    });

    // The old leader can now send messages but cannot receive any. It therefore keeps requesting
    // votes from replicas that already have a leader.
    cluster.drop_messages(move |message| message.to.replica == id(second));
    let rejection = VoteRejection::HasLeader(Some(id(third)));
    let rejected = RaftEvent::VoteRejected(id(second), rejection);
    await_raft_event(&mut cluster, 3 - second - third, rejected);
}

#[test]
fn join_reports_membership_and_snapshot_events() {
    let (mut cluster, leader, _) =
        <Cluster>::start_with(1, |settings| settings.config.snapshot_entries = Some(5));
    for count in 1..=20 {
        assert_eq!(cluster.propose(leader, "x"), Ok(count));
    }
    let is_taken =
        |event: &Event| matches!(event, Event::SnapshotTaken { position: at } if at.index >= 5);
    await_event(&mut cluster, leader, is_taken);
    let new = cluster.add_node();
    cluster.change(leader, Change::Add(voter(new))).unwrap();
    let is_added = |event: &Event| matches!(event, Event::Members(new) if new.members.len() == 2);
    await_event(&mut cluster, leader, is_added);
    await_event(&mut cluster, new, |event| match event {
        Event::SnapshotReceived { from, position: at } => *from == id(leader) && at.index >= 5,
        _ => false,
    });
    let is_sent = |event: &Event| matches!(event, Event::SnapshotSent { to } if *to == id(new));
    await_event(&mut cluster, leader, is_sent);
}
