//! A node that receives arbitrary join messages, before and after it has entered a cluster.

use std::time::Duration;

use fastrand::Rng;
use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply, JoinRequest};
use littleraft_core::message::Body;
use littleraft_core::{
    LogId, Member, MemberId, Membership, Message, Replacement, Role, SnapshotMeta, State, Timing,
};

use super::fixture::{Journal, Node, SECOND, Settings, Tasks, TestDisk};
use crate::Replica;
use crate::config::addresses::token_hash;
use crate::runtime::host::TaskKind;

const CLUSTER: u64 = 9;

fn member_id(id: u64) -> MemberId {
    MemberId::new(id, 100 + id)
}

/// The directory id and the process id of the node.
const RANDOM: u64 = 101;

/// A generator of values that often collide.
struct Values(Rng);

impl Values {
    fn pick<T, const N: usize>(&mut self, values: [T; N]) -> T {
        self.0.choice(values).unwrap()
    }

    fn flag(&mut self) -> bool {
        self.pick([false, false, true])
    }

    fn number(&mut self) -> u64 {
        self.pick([0, 1, 1, 2, 3, 1 << 61, u64::MAX])
    }

    fn id(&mut self) -> MemberId {
        MemberId::new(self.number(), self.pick([0, RANDOM, RANDOM, 102]))
    }

    fn address(&mut self) -> String {
        self.pick(["", "1", "1", "2", "3", "größe:3"]).into()
    }

    fn members(&mut self) -> Vec<Member> {
        let count = self.pick([0, 1, 2, 4]);
        (0..count).map(|_| self.member()).collect()
    }

    fn member(&mut self) -> Member {
        let id = self.id();
        let voter = Some(Role::Voter);
        let replacement =
            Replacement { directory_id: self.id().directory_id, is_promoted: self.flag() };
        Member {
            directory_id: self.pick([None, Some(id.directory_id), Some(RANDOM)]),
            replacement: self.pick([None, None, Some(replacement)]),
            role: self.pick([None, Some(Role::Learner), voter, voter]),
            next_role: self.pick([None, Some(Role::Learner), voter, voter]),
            promote_when_caught_up: self.flag(),
            replaces: self.flag().then(|| self.id().replica),
            witness: self.flag(),
            ..Member::voter(id.replica, self.address())
        }
    }

    fn outcome(&mut self) -> JoinOutcome {
        let timing = Timing {
            heartbeat: Duration::from_nanos(self.number()),
            election: Duration::from_nanos(self.number()),
        };
        let committed = SnapshotMeta {
            position: if self.flag() {
                LogId::new(self.number(), self.number())
            } else {
                LogId::default()
            },
            membership: Membership {
                version: self.number(),
                members: self.members(),
                timing: self.flag().then_some(timing),
                cluster: CLUSTER,
                token_hash: token_hash("token"),
                ..Membership::default()
            },
            terms: vec![LogId::new(self.number(), self.number())],
        };
        let reasons = [
            JoinRejection::NotListed,
            JoinRejection::NoLeader,
            JoinRejection::OtherAddress(self.address()),
        ];
        let outcomes = [
            JoinOutcome::Accepted(committed),
            JoinOutcome::Rejected(self.pick(reasons)),
            JoinOutcome::NoCluster {
                settings_hash: self.flag().then(|| self.number()),
                initial_state: self.flag().then(|| self.number()),
                state_machine_version: self.flag().then(|| self.number() as u32),
                release: self.flag().then(|| (0, self.number() as u32)),
            },
        ];
        self.pick(outcomes)
    }

    fn message(&mut self) -> Message {
        let request = JoinRequest {
            address: self.address(),
            witness: self.flag(),
            token_hash: self.pick([None, Some(7), Some(token_hash("token"))]),
            may_add: self.flag(),
            initial_members: self.members(),
        };
        let reply = JoinReply { address: self.address(), process: RANDOM, outcome: self.outcome() };
        let recipients = [self.id(), member_id(1), member_id(1)];
        Message {
            cluster: self.pick([0, CLUSTER, RANDOM]),
            from: self.id(),
            to: self.pick(recipients),
            process: self.number(),
            term: self.number(),
            body: self.pick([Body::Join(request.into()), Body::JoinReply(reply.into())]),
        }
    }
}

fn start(values: &mut Values) -> Node {
    let builder = || Replica::builder(1);
    let mut builder = values.pick([
        builder().members([(1, "1")]),
        builder().members([(1, "1"), (2, "2")]),
        builder().address("1").join(["2"]),
        builder().idle("1"),
    ]);
    if values.flag() {
        builder = builder.import();
    }
    let mut settings = Settings::default();
    settings.config.token = "token".into();
    let tasks = Tasks::new(1, Duration::ZERO);
    tasks.host.fix_random(RANDOM);
    Node::new(builder, Journal::default, TestDisk::default(), &settings, tasks)
}

/// Runs a node, and returns its last state if it has entered a cluster.
fn run(values: &mut Values) -> Option<State> {
    let mut node = start(values);
    node.run();
    for _ in 0..80 {
        node.replica.inbox().deliver(values.message().into());
        node.advance(values.pick([Duration::ZERO, SECOND / 20, SECOND / 2]));
    }
    node.tasks.kinds().contains(&TaskKind::Log).then(|| node.status().state)
}

#[test]
fn arbitrary_join_messages_cause_no_panic() {
    let mut values = Values(Rng::with_seed(0));
    let states: Vec<_> = (0..500).map(|_| run(&mut values)).collect();
    for state in [None, Some(State::PreCandidate), Some(State::Leader)] {
        assert!(states.contains(&state), "no run has ended in {state:?}");
    }
}
