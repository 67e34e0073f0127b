//! Tests that each of a follower's proposals has exactly one outcome. The tests script the leader's
//! messages.

use std::time::Duration;

use littleraft_core::message::{
    AppendEntries, Body, Content, Forward, InstallSnapshot, RequestHeader,
};
use littleraft_core::{ClusterTime, Codec};
use littleraft_core::{
    Entry, EntryKind, Index, LogId, Message, Rejection, SnapshotMeta, prefix_of,
};

use super::fixture::{Node, REQUEST_TIMEOUT, Store, TICK, heartbeat, outcome, snapshot_at};
use crate::Pending;
use crate::error::{ProposeError, Unavailable, UnknownCause};
use crate::raw::Snapshot;
use crate::runtime::host::TaskKind;
use crate::state_machine::replicated::snapshot_format::FullSnapshot;
use crate::state_machine::session::table::Sessions;

const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Replica 1, and the state of its scripted leader.
struct Follower {
    node: Node<Store>,
    /// The current leader's term. `last` is the last entry that a leader has sent.
    term: u64,
    last: LogId,
}

impl Follower {
    fn new() -> Self {
        let mut follower =
            Self { node: Node::scripted(ELECTION_TIMEOUT), term: 1, last: LogId::default() };
        follower.append(&[], 0);
        follower
    }

    fn propose(&mut self, command: &'static str) -> Pending<(), ProposeError> {
        let pending = self.node.propose(command);
        self.node.run();
        // End the wait for the previous batch.
        self.node.advance(5 * TICK);
        pending
    }

    /// Takes the proposals that were forwarded since the last call, and asserts that they contain
    /// `commands`.
    fn forwarded<const N: usize>(&mut self, commands: [&str; N]) -> [Forward; N] {
        let forwards: Vec<_> = self
            .node
            .take_sent()
            .into_iter()
            .flat_map(|body| match body {
                Body::Forward(forwards) => forwards,
                _ => Vec::new(),
            })
            .collect();
        let payloads: Vec<_> = forwards.iter().map(|forward| &forward.proposal.payload).collect();
        assert_eq!(payloads, commands);
        forwards.try_into().expect("there should be one forward per command")
    }

    /// Delivers these proposals as entries from the leader, with the given commit index.
    fn append(&mut self, forwards: &[&Forward], committed: u64) {
        let prev = self.last;
        let entries = forwards.iter().map(|Forward { number, proposal, .. }| {
            self.last = LogId::new(self.last.index + 1, self.term);
            Entry {
                position: self.last,
                proposal: *number,
                kind: proposal.kind,
                time: 0,
                checksum: proposal.checksum,
                payload: proposal.payload.clone(),
            }
        });
        let append = AppendEntries {
            header: RequestHeader::default(),
            prev_log: prev,
            leader_commit: Index(committed),
            compact_to: Index::ZERO,
            time: ClusterTime::ZERO,
            acknowledged: None,
            entries: entries.collect(),
        };
        self.receive(Body::AppendEntries(append));
    }

    /// Simulates the election of a new leader whose log ends at `last`, and delivers that leader's
    /// first entry without committing it.
    fn elect(&mut self, last: LogId) {
        self.term += 1;
        self.last = last;
        let proposal = littleraft_core::Proposal::new(EntryKind::Noop, 0, "".into());
        self.append(&[&Forward { number: 0, proposal }], 0);
    }

    fn commit(&mut self) {
        self.append(&[], self.last.index);
    }

    fn receive(&mut self, body: Body) {
        let message = Message { term: self.term, body, ..heartbeat() };
        self.node.deliver(message);
    }

    /// Advances time, and delivers a heartbeat.
    fn advance(&mut self, time: Duration) {
        self.node.tasks.hold(TaskKind::Raft);
        self.node.advance(time);
        self.node.tasks.release(TaskKind::Raft);
        self.append(&[], 0);
    }

    /// Delivers a snapshot in one chunk.
    fn install(&mut self, base: SnapshotMeta) {
        let mut data = Vec::new();
        let mut snapshot =
            FullSnapshot { sessions: Sessions::default().to_bytes(), view: Vec::new() };
        snapshot.write_to(&mut data).unwrap();
        let chunk = InstallSnapshot {
            rpc_id: 1,
            base,
            content: Content::Streamed(1),
            offset: 0,
            data: data.into(),
            done: true,
        };
        self.receive(Body::InstallSnapshot(chunk.into()));
    }
}

#[test]
fn command_committed_by_next_leader_is_not_resent() {
    let mut follower = Follower::new();
    let pending = follower.propose("a");
    let [a] = follower.forwarded(["a"]);
    follower.append(&[&a], 0);
    follower.elect(follower.last);
    follower.commit();
    assert_eq!(outcome(pending), Ok(()));
    follower.forwarded([]);
}

#[test]
fn lost_commands_are_resent_in_order_before_newer_ones() {
    let mut follower = Follower::new();
    let lost = ["a", "b"].map(|command| follower.propose(command));
    let [old, _] = follower.forwarded(["a", "b"]);
    follower.elect(LogId::default());
    let newer = follower.propose("c");
    // Nothing is resent yet, because the old attempts may still be in the log of a later leader.
    follower.forwarded([]);
    follower.commit();
    let [a, b, c] = follower.forwarded(["a", "b", "c"]);
    assert!(a.number > old.number);
    follower.append(&[&a, &b, &c], 4);
    for pending in lost.into_iter().chain([newer]) {
        assert_eq!(outcome(pending), Ok(()));
    }
}

/// A different entry is committed at the command's index.
#[test]
fn replaced_command_does_not_get_another_response() {
    let mut follower = Follower::new();
    let pending = follower.propose("a");
    let [a] = follower.forwarded(["a"]);
    follower.append(&[&a], 0);
    follower.elect(LogId::default());
    follower.commit();
    assert!(!pending.is_ready());
    follower.forwarded(["a"]);
}

#[test]
fn commit_in_the_same_term_does_not_resend_commands() {
    let mut follower = Follower::new();
    let _pending = ["a", "b"].map(|command| follower.propose(command));
    let [a, _] = follower.forwarded(["a", "b"]);
    follower.append(&[&a], 1);
    follower.forwarded([]);
}

#[test]
fn lost_forward_is_detected_by_next_proposal_or_noop() {
    let mut follower = Follower::new();
    let _pending = ["a", "b", "c"].map(|command| follower.propose(command));
    let [a, b, c] = follower.forwarded(["a", "b", "c"]);
    assert_eq!([b.proposal.after, c.proposal.after], [a.number, b.number]);
    let gap = Body::ForwardRejected(c.number, Rejection::Gap(a.number));
    follower.receive(gap.clone());
    follower.append(&[&a], 0);
    let [_, c] = follower.forwarded(["b", "c"]);
    // A duplicate of that rejection must not affect the new attempts.
    follower.receive(gap);
    follower.forwarded([]);

    follower.advance(ELECTION_TIMEOUT);
    let [noop] = follower.forwarded([""]);
    assert_eq!(noop.proposal.after, c.number);
    follower.receive(Body::ForwardRejected(noop.number, Rejection::Gap(a.number)));
    let [b] = follower.forwarded(["b"]);
    follower.append(&[&b], 0);
    follower.forwarded(["c"]);
}

#[test]
fn each_gap_halves_the_number_of_forwarded_commands() {
    let mut follower = Follower::new();
    let _pending = ["a", "b", "c", "d"].map(|command| follower.propose(command));
    let [.., d] = follower.forwarded(["a", "b", "c", "d"]);
    follower.receive(Body::ForwardRejected(d.number, Rejection::Gap(0)));
    let [_, b] = follower.forwarded(["a", "b"]);
    follower.receive(Body::ForwardRejected(b.number, Rejection::Gap(0)));
    let [a] = follower.forwarded(["a"]);
    follower.append(&[&a], 0);
    follower.forwarded(["b", "c"]);
}

#[test]
fn prefix_collision_changes_the_prefix() {
    let mut follower = Follower::new();
    let pending = follower.propose("ours");
    let _pending = follower.propose("next");
    let [ours, next] = follower.forwarded(["ours", "next"]);
    let proposal = littleraft_core::Proposal::command("theirs");
    follower.append(&[&Forward { proposal, ..ours }], 1);
    assert!(!pending.is_ready());
    // The first rejection is lost.
    follower.receive(Body::ForwardRejected(next.number, Rejection::PrefixInUse));
    follower.advance(20 * TICK);
    let [resent, _] = follower.forwarded(["ours", "next"]);
    assert_ne!(prefix_of(resent.number), prefix_of(ours.number));
}

#[test]
fn timeout_is_unknown_only_if_the_command_was_sent() {
    let mut follower = Follower::new();
    let sent = follower.propose("a");
    follower.elect(LogId::default());
    let unsent = follower.propose("b");
    follower.advance(REQUEST_TIMEOUT);
    assert_eq!(outcome(sent), Err(ProposeError::Unknown(UnknownCause::Timeout)));
    assert_eq!(outcome(unsent), Err(Unavailable::NoLeader.into()));
    follower.commit();
    follower.forwarded(["a"]);
    // Both commands have released their share of the limit.
    let accepted = ["c"; 16].map(|command| follower.propose(command));
    assert!(!accepted.iter().any(Pending::is_ready));
}

#[test]
fn command_covered_by_a_snapshot_is_unknown_and_not_resent() {
    let mut follower = Follower::new();
    let pending = follower.propose("a");
    follower.forwarded(["a"]);
    follower.elect(LogId::default());
    follower.install(snapshot_at(9, 2));
    assert_eq!(outcome(pending), Err(ProposeError::Unknown(UnknownCause::Snapshot)));
    follower.forwarded([]);
}

/// The cluster is idle after the snapshot, so no later entry could reveal that the commands were
/// lost.
#[test]
fn snapshot_of_a_later_term_resends_commands_after_it() {
    let mut follower = Follower::new();
    let _pending = ["a", "b"].map(|command| follower.propose(command));
    let [a, b] = follower.forwarded(["a", "b"]);
    follower.append(&[&a, &b], 0);
    follower.term += 1;
    follower.append(&[], 0);
    follower.install(snapshot_at(1, 2));
    follower.forwarded(["b"]);
}

/// Pending proposals must fail immediately, because stopping the threads may take a long time and
/// no deadlines are checked during that time.
#[test]
fn stop_fails_sent_proposals_as_unknown_immediately() {
    let mut follower = Follower::new();
    let pending = follower.propose("a");
    follower.node.tasks.hold(TaskKind::Log);
    follower.node.tasks.hold(TaskKind::Apply);
    drop(follower.node.replica.stop());
    follower.node.run();
    assert_eq!(outcome(pending), Err(ProposeError::Unknown(UnknownCause::Stopped)));
}

#[test]
fn permanent_rejection_also_fails_later_commands() {
    let mut follower = Follower::new();
    let [first, second, third] = ["a", "b", "c"].map(|command| follower.propose(command));
    let [_, b, _] = follower.forwarded(["a", "b", "c"]);
    follower.receive(Body::ForwardRejected(b.number, Rejection::DiskFull));
    assert!(!first.is_ready());
    assert_eq!(
        [second, third].map(outcome),
        [const { Err(ProposeError::Unavailable(Unavailable::DiskFull)) }; 2]
    );
}

#[test]
fn commands_beyond_the_limit_are_rejected() {
    let mut follower = Follower::new();
    let _accepted = ["a"; 16].map(|command| follower.propose(command));
    let rejected = follower.propose("b");
    assert_eq!(outcome(rejected), Err(Unavailable::Busy.into()));
    let [first, ..] = follower.forwarded(["a"; 8]);
    follower.append(&[&first], 1);
    assert!(!follower.propose("c").is_ready());
}
