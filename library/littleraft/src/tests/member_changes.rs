//! Membership changes under failures. The reported outcome must always be accurate.

use std::time::Duration;

use littleraft_core::message::{Body, Ping};
use littleraft_core::{Change, ChangeError, Member, MemberId, Message, ReplicaId, Role};

use super::fixture::{
    Cluster, ELECTION_TIMEOUT, Node, SECOND, TICK, heartbeat, id, outcome, voter,
};
use crate::Pending;
use crate::error::{MembersError, StopReason, Unavailable};
use crate::membership::{MemberChange, Membership};
use crate::runtime::host::TaskKind;

/// The first node that is not an initial member of a cluster of three.
const NEW: usize = 3;

fn replace(old: usize, new: usize) -> Change {
    Change::Add(Member { replaces: Some(id(old)), ..voter(new) })
}

fn member_count(cluster: &Cluster, node: usize) -> usize {
    cluster.nodes[node].status().membership.members.len()
}

/// Returns the error of a change that times out after the leader has detected a silent member.
fn time_out(cluster: &mut Cluster, node: usize, change: Change) -> MembersError {
    let pending =
        cluster.nodes[node].change_with([change], |change| change.timeout = 4 * ELECTION_TIMEOUT);
    cluster.wait(pending).expect_err("change should time out")
}

fn not_caught_up(node: usize) -> MembersError {
    let members = vec![id(node)];
    let why = crate::error::ChangeError(ChangeError::Lagging(id(node), None));
    MembersError::NotCaughtUp { members, why }
}

/// Partitions the leader, and appends commands and then the change to its log only. Returns the new
/// leader and the pending change.
fn lose_change(
    cluster: &mut Cluster,
    commands: usize,
    change: Change,
) -> (usize, Pending<Membership, MembersError>) {
    let old = cluster.leader();
    cluster.isolate(old);
    for _ in 0..commands {
        drop(cluster.nodes[old].propose("lost"));
    }
    let change = cluster.nodes[old].change(change);
    let new = cluster.await_successor(old);
    assert_eq!([old, new].map(|node| member_count(cluster, node)), [4, 3]);
    (new, change)
}

/// The old leader catches up from a snapshot, which does not show whether the change was committed.
#[test]
fn change_covered_by_snapshot_has_unknown_outcome() {
    let (mut cluster, old, _) =
        <Cluster>::start_with(3, |settings| settings.config.snapshot_entries = Some(20));
    let (new, change) = lose_change(&mut cluster, 10, Change::Add(voter(NEW)));
    let after_change = cluster.nodes[old].status().last_index + 1;
    cluster.until(|cluster| {
        cluster.propose(new, "more").unwrap();
        cluster.nodes[new].has_compacted(after_change)
    });
    cluster.heal();
    assert_eq!(cluster.wait(change), Err(MembersError::Unknown));
    assert_eq!(member_count(&cluster, new), 3);
}

/// If another entry was committed at the index of the change, or the new leader's log ends before
/// that index, the change was definitely not applied and is proposed again.
#[test]
fn change_replaced_by_new_leader_is_retried() {
    for earlier_commands in [0, 10] {
        let (mut cluster, ..) = Cluster::start();
        let learner = Member { role: Some(Role::Learner), ..voter(NEW) };
        let (new, change) = lose_change(&mut cluster, earlier_commands, Change::Add(learner));
        cluster.heal();
        assert!(cluster.wait(change).unwrap().member(id(NEW)).is_some());
        assert_eq!(member_count(&cluster, new), 4);
    }
}

#[test]
fn add_fails_if_member_is_removed_before_promotion() {
    let (mut cluster, leader, follower) = Cluster::start();
    let add = cluster.nodes[follower].change(Change::Add(voter(NEW)));
    cluster.until(|cluster| member_count(cluster, leader) == 4);
    cluster.change(leader, Change::Remove(id(NEW))).unwrap();
    let error = cluster.wait(add).unwrap_err();
    let members = vec![id(NEW)];
    assert_eq!(error, MembersError::Superseded { members });
    let text = error.to_string();
    assert!(text.contains("replica 4 joined, but was removed or demoted"));
}

#[test]
fn add_reports_member_that_never_starts() {
    let (mut cluster, leader, follower) = Cluster::start();
    for (new, node) in [(NEW, leader), (NEW + 1, follower)] {
        let error = time_out(&mut cluster, node, Change::Add(voter(new)));
        assert_eq!(error, not_caught_up(new));
        let error = time_out(&mut cluster, node, Change::SetRole(id(new), Role::Voter));
        let text = format!("replica {} is unreachable", id(new));
        assert!(error.to_string().contains(&text), "{error}");
        cluster.change(node, Change::Remove(id(new))).unwrap();
    }
}

/// The core's scenario `change_without_quorum_is_rejected` checks that the leader reports the
/// correct ids.
#[test]
fn no_quorum_error_names_unreachable_members() {
    let error = ChangeError::NoQuorum(vec![ReplicaId(3), ReplicaId(5)]);
    let text = MembersError::Rejected(crate::error::ChangeError(error)).to_string();
    let prefix = "there would be no quorum without replica 3, replica 5 (unreachable";
    assert!(text.starts_with(prefix), "{text}");
}

#[test]
fn single_voter_is_replaced() {
    let (mut cluster, old, _) = <Cluster>::start_with(1, |_| {});
    let new = cluster.add_node();
    let members = cluster.change(old, replace(old, new)).unwrap();
    assert_eq!(members.voters().collect::<Vec<_>>(), [id(new)]);
    assert_eq!(cluster.propose(new, "x"), Ok(1));
}

#[test]
fn replaced_member_votes_until_new_one_catches_up() {
    let (mut cluster, leader, old) = Cluster::start();
    let error = time_out(&mut cluster, leader, replace(old, NEW));
    assert_eq!(error, not_caught_up(NEW));
    assert!(error.to_string().contains("replica 4 is unreachable"));
    let membership = cluster.nodes[leader].status().membership;
    assert_eq!(membership.voters().collect::<Vec<_>>(), [0, 1, 2].map(id));
    cluster.add_node();
    assert_eq!(cluster.await_stop(old), StopReason::Removed);
}

#[test]
fn replacement_continues_after_requesting_replica_stops() {
    let (mut cluster, leader, requester) = Cluster::start();
    let old = 3 - leader - requester;
    let change = cluster.nodes[requester].change(replace(old, NEW));
    cluster.until(|cluster| member_count(cluster, leader) == 4);
    drop(cluster.nodes[requester].replica.stop());
    assert_eq!(cluster.wait(change), Err(MembersError::Unknown));
    cluster.add_node();
    assert_eq!(cluster.await_stop(old), StopReason::Removed);
}

#[test]
fn invalid_replacement_is_rejected_without_changes() {
    let (mut cluster, leader, follower) = Cluster::start();
    let version = cluster.nodes[leader].status().membership.version;
    let mut remove_all = vec![replace(0, NEW)];
    remove_all.extend([0, 1, 2].map(id).map(Change::Remove));
    for (changes, if_version, text) in [
        (vec![replace(8, NEW)], None, "replica 9 is not a member"),
        (vec![replace(0, 2)], None, "replica 3 is already a member"),
        (vec![replace(0, NEW)], Some(version + 7), "membership version mismatch"),
        (remove_all, None, "no voter would remain"),
    ] {
        for node in [leader, follower] {
            let change = cluster.nodes[node]
                .change_with(&changes[..], |change| change.if_version = if_version);
            let error = cluster.wait(change).unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
            assert!(error.contains("nothing was changed"), "{error}");
        }
    }
    cluster.advance(ELECTION_TIMEOUT);
    for node in &cluster.nodes {
        assert_eq!(node.status().membership.version, version);
    }
}

fn set_metadata(text: &str) -> Change {
    Change::SetMetadata(id(0), text.into())
}

/// The change times out with the same error even if each response takes a third of a second.
#[test]
fn blocked_change_fails_with_change_in_progress() {
    // A leader steps down after five election timeouts without progress.
    let (mut cluster, leader, follower) =
        <Cluster>::start_with(3, |settings| settings.timing.election = 2 * SECOND);
    cluster.drop_messages(|message| match &message.body {
        Body::AppendEntries(append) => !append.entries.is_empty(),
        _ => false,
    });
    let _first = cluster.nodes[leader].change(set_metadata("first"));
    cluster.advance(TICK);
    let version = cluster.nodes[leader].status().membership.version;
    cluster.delay = Box::new(|message| match message.body {
        Body::ForwardRejected(..) => SECOND / 3,
        _ => Duration::ZERO,
    });
    let pending = cluster.nodes[follower]
        .change_with([set_metadata("second")], |change| change.timeout = 8 * SECOND);
    // The retries end one second before the timeout, which leaves time for the last response.
    let last_attempt = 7 * SECOND;
    cluster.advance(last_attempt - 50 * TICK);
    assert!(!pending.is_ready(), "the change should be retried");
    let error = cluster.wait(pending).unwrap_err();
    assert_eq!(error, Unavailable::ChangeInProgress.into());
    let text = "nothing was changed, because another membership change is still in progress; \
                retry when that change has finished";
    assert_eq!(error.to_string(), text);
    assert_eq!(cluster.nodes[leader].status().membership.version, version);
}

#[test]
fn no_retry_is_scheduled_without_a_leader() {
    let steps = |has_change: bool| {
        let mut node = <Node>::scripted(60 * SECOND);
        let _change = has_change.then(|| node.change(set_metadata("x")));
        node.run();
        (0..100)
            .map(|_| {
                node.advance(10 * TICK);
                node.tasks.host.observed().steps
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(steps(true), steps(false));
}

#[test]
fn stop_fails_changes_as_stopped_or_unknown() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    cluster.nodes[node].tasks.hold(TaskKind::Log);
    let [appended, waiting] = ["a", "b"].map(|text| cluster.nodes[node].change(set_metadata(text)));
    cluster.advance(TICK);
    drop(cluster.nodes[node].replica.stop());
    cluster.advance(TICK);
    assert_eq!(outcome(waiting), Err(Unavailable::Stopped.into()));
    assert_eq!(outcome(appended), Err(MembersError::Unknown));
}

#[test]
fn change_that_has_timed_out_is_never_proposed() {
    let (mut cluster, leader, follower) = Cluster::start();
    let version = cluster.nodes[leader].status().membership.version;
    cluster.isolate(follower);
    cluster.until(|cluster| cluster.nodes[follower].status().leader.is_none());
    assert_eq!(time_out(&mut cluster, follower, set_metadata("x")), Unavailable::NoLeader.into());
    cluster.heal();
    cluster.advance(5 * ELECTION_TIMEOUT);
    assert_eq!(cluster.nodes[leader].status().membership.version, version);
}

/// Polling a finished future would panic.
#[test]
fn finished_change_is_not_polled_at_its_deadline_or_at_shutdown() {
    let (mut cluster, leader, _) = Cluster::start();
    let change =
        cluster.nodes[leader].change_with([set_metadata("x")], |change| change.timeout = SECOND);
    cluster.wait(change).unwrap();
    cluster.advance(2 * SECOND);
    assert_eq!(cluster.wait(cluster.nodes[leader].replica.stop()), Ok(()));
}

#[test]
fn conditional_self_removal_does_not_claim_another_removal() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.drop_messages(|message| matches!(message.body, Body::Forward(_)));
    let outdated = MemberChange::new().remove(id(follower)).if_version(0);
    let own = cluster.nodes[follower].replica.change_members(outdated);
    cluster.change(leader, Change::Remove(id(follower))).unwrap();
    assert_eq!(cluster.await_stop(follower), StopReason::Removed);
    assert_eq!(outcome(own), Err(MembersError::Unknown));
}

/// Returns a ping from another cluster with the founder's settings. It makes the founder stop with
/// `ClusterConflict` before it has processed the outputs of the current step.
fn conflicting_ping(founder: &Node) -> Message {
    let ping = Ping {
        source: voter(1).address,
        target: voter(0).address,
        is_caught_up: true,
        settings_hash: founder.status().stored_membership().settings_hash,
        ..Ping::default()
    };
    Message { cluster: 2, to: MemberId::new(1, 2), body: Body::Ping(ping.into()), ..heartbeat() }
}

/// The founder's last step commits both its change and an entry of a later term, but ends before
/// the request learns the position of its entry. The request must not report the change as lost.
#[test]
fn stop_during_a_step_leaves_the_change_unknown() {
    let (mut cluster, founder, _) = <Cluster>::start_with(1, |_| {});
    let mut add_voter = || {
        let node = cluster.add_node();
        cluster.change(founder, Change::Add(voter(node))).unwrap();
        node
    };
    let old = add_voter();
    let new = add_voter();
    cluster.transfer(founder, Some(old)).unwrap();
    cluster.advance(ELECTION_TIMEOUT);
    let change = cluster.nodes[founder].change(set_metadata("x"));
    cluster.advance(TICK);
    cluster.nodes[founder].tasks.hold(TaskKind::Raft);
    cluster
        .until(|cluster| cluster.nodes[new].status().membership.members[founder].metadata == "x");
    cluster.transfer(old, Some(new)).unwrap();
    cluster.advance(ELECTION_TIMEOUT / 2);

    let node = &mut cluster.nodes[founder];
    node.tasks.release(TaskKind::Raft);
    node.deliver(conflicting_ping(node));
    assert_eq!(outcome(change), Err(MembersError::Unknown));
}

#[test]
fn lost_change_or_rejection_is_repeated() {
    let moved = Change::SetAddress(id(0), "moved".into());
    let invalid = Change::SetAddress(id(7), "moved".into());
    for (change, is_valid) in [(moved, true), (invalid, false)] {
        let (mut cluster, _, follower) = Cluster::start();
        cluster.drop_messages(move |message| match message.body {
            Body::Forward(_) => is_valid,
            _ => matches!(message.body, Body::ForwardRejected(..)),
        });
        let version = cluster.nodes[follower].status().membership.version;
        let pending = cluster.nodes[follower].change(change);
        cluster.advance(SECOND);
        cluster.heal();
        cluster.advance(SECOND);
        match outcome(pending) {
            Ok(membership) => assert!(is_valid && membership.version == version + 1),
            Err(error) => assert!(!is_valid && matches!(error, MembersError::Rejected(_))),
        }
    }
}

/// The no-op overtakes the change, which the leader then drops.
#[test]
fn delayed_change_is_appended_once() {
    let (mut cluster, _, follower) = Cluster::start();
    let mut delays = [SECOND].into_iter();
    cluster.delay = Box::new(move |message| match message.body {
        Body::Forward(_) => delays.next().unwrap_or_default(),
        _ => Duration::ZERO,
    });
    let version = cluster.nodes[follower].status().membership.version;
    let pending = cluster.nodes[follower].change(Change::SetAddress(id(0), "moved".into()));
    cluster.advance(SECOND / 2);
    assert_eq!(outcome(pending).unwrap().version, version + 1);
    cluster.advance(SECOND);
    assert_eq!(cluster.nodes[follower].status().membership.version, version + 1);
}
