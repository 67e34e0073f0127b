use littleraft_core::{Config, Identity, Input, Member, Restored, SnapshotMeta, State};

use super::*;
use crate::error::Unavailable;
use crate::pending::{Pending, Wait};
use crate::requests::deadlines::Deadlines;

const SECOND: u64 = 1_000_000_000;

/// A single-replica cluster and its pending changes.
struct SingleReplica {
    raft: Raft,
    now: Now,
    changes: Changes,
    numbers: NumberGenerator,
    deadlines: Deadlines,
}

impl SingleReplica {
    /// Creates a leader whose first entry is not synced yet.
    fn new() -> Self {
        let member = Member {
            directory_id: Some(5),
            ..Member::voter(1, "one")
        };
        let identity = Identity {
            cluster: 9,
            replica: ReplicaId(1),
            directory_id: 5,
        };
        let base = SnapshotMeta {
            membership: Membership::initial([member]),
            ..SnapshotMeta::default()
        };
        let restored = Restored {
            base,
            ..Restored::default()
        };
        let config = Config::new(&identity, 7);
        let raft = Raft::new(config, restored, Now::default()).expect("config should be valid");
        let mut alone = Self {
            raft,
            now: Now::default(),
            changes: Changes::default(),
            numbers: NumberGenerator::pair(7).0,
            deadlines: Deadlines::default(),
        };
        alone.raft.step(alone.now, Input::Wake);
        alone.flush();
        assert_eq!(alone.raft.state(), State::Leader);
        alone
    }

    /// Completes the next write.
    fn flush(&mut self) {
        if let Some(write) = self.raft.outputs(self.now).write {
            let write = write.number;
            self.raft.step(self.now, Input::Synced(write));
        }
    }

    fn change(&mut self, change: Change) -> Pending<Membership, MembersError> {
        let (answer, pending) = Responder::new();
        self.deadlines
            .add(self.now.monotonic + 8 * SECOND, answer.expirable());
        let request = ChangeRequest {
            changes: vec![change],
            if_version: None,
            timeout: Duration::from_secs(8),
            awaits_voters: true,
            answer,
        };
        self.changes.add(self.now, request);
        pending
    }

    /// Runs one round of the engine's handling of membership changes.
    fn work(&mut self) {
        let answers = self.send_request();
        self.receive(answers);
    }

    fn send_request(&mut self) -> Vec<(u64, Rejection)> {
        self.changes
            .send(self.now, &mut self.raft, &mut self.numbers);
        self.raft.outputs(self.now).rejected
    }

    fn receive(&mut self, answers: Vec<(u64, Rejection)>) {
        let (now, mut ended) = (self.now, Completions::default());
        for (number, rejection) in answers {
            self.changes
                .rejected(now, number, rejection, &self.raft, &mut ended);
        }
        self.changes.complete_decided(now, &self.raft, &mut ended);
        self.deadlines.expire(now.monotonic, &mut ended);
        ended.wake_all();
    }
}

/// The change times out with the same error even if each response takes a third of a second.
#[test]
fn blocked_change_times_out_as_under_way() {
    let mut alone = SingleReplica::new();
    let pending = alone.change(Change::SetPriority(ReplicaId(1), 7));
    while alone.now.monotonic < 8 * SECOND {
        assert!(
            !pending.is_ready(),
            "the change should be retried until the deadline"
        );
        let answers = alone.send_request();
        alone.now.monotonic += SECOND / 3;
        alone.receive(Vec::new());
        alone.receive(answers);
    }
    let error = pending.wait().expect_err("change should time out");
    assert_eq!(error, Unavailable::ChangeInProgress.into());
    let text = "nothing was changed, because another membership change is still in progress; retry when that change has \
         finished";
    assert_eq!(error.to_string(), text);
    assert_eq!(alone.raft.membership().version, 2);
}

/// If a retry were scheduled while there is no leader, the replica would busy-loop until a leader
/// is elected.
#[test]
fn no_retry_is_scheduled_without_a_leader() {
    let mut alone = SingleReplica::new();
    let _waits = alone.change(Change::SetPriority(ReplicaId(1), 7));
    alone.work();
    assert!(alone.changes.send_at(&alone.raft).unwrap() < SECOND);
    let config = alone.raft.config().clone();
    let leaderless =
        Raft::new(config, Restored::default(), alone.now).expect("config should be valid");
    assert_eq!(alone.changes.send_at(&leaderless), None);
}

#[test]
fn stop_fails_changes_as_stopped_or_unknown() {
    let mut alone = SingleReplica::new();
    let waits = alone.change(Change::SetPriority(ReplicaId(1), 7));
    alone.work();
    stop(&mut alone);
    assert_eq!(waits.wait(), Err(Unavailable::Stopped.into()));

    let mut alone = SingleReplica::new();
    alone.flush();
    let is_in_the_log = alone.change(Change::SetPriority(ReplicaId(1), 7));
    alone.work();
    stop(&mut alone);
    assert_eq!(is_in_the_log.wait(), Err(MembersError::Unknown));
}

fn stop(alone: &mut SingleReplica) {
    let mut ended = Completions::default();
    alone
        .changes
        .stop(&alone.raft, false, &Unavailable::Stopped.into(), &mut ended);
    ended.wake_all();
}
