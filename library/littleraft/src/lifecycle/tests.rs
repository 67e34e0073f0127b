//! A node that receives arbitrary join messages, before and after it has entered a cluster.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply, JoinRequest};
use littleraft_core::message::Body;
use littleraft_core::{
    Config, LogId, Member, MemberId, Membership, Message, Now, Replacement, ReplicaId, Role,
    SnapshotMeta, State, Timing,
};
use littleraft_engine::encoding::Encoding;
use littleraft_engine::error::{StartError, StorageError};
use littleraft_engine::event::Observer;
use littleraft_engine::identity::token_hash;
use littleraft_engine::join::{Mode, Settings};
use littleraft_engine::raw::{InMemory, RawStateMachine};
use littleraft_engine::storage::Storage;
use littleraft_engine::{Context, Engine, EngineInput, StartingReplica, Workers};
use littleraft_wal::{MemoryDisk, Options};

use crate::lifecycle::{Host, Node, Step, StopMarker};
use crate::repair::MemberFileWriter;
use crate::status::shared::SharedStatus;
use crate::storage::wal::WalStorage;

const SECOND: u64 = 1_000_000_000;
const CLUSTER: u64 = 9;

struct Nothing;

impl RawStateMachine for Nothing {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<()> {
        Ok(())
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }
}

fn member_id(id: u64) -> MemberId {
    MemberId::new(id, 100 + id)
}

fn voters(count: u64) -> Vec<Member> {
    Vec::from_iter((1..=count).map(|id| Member::voter(id, id.to_string())))
}

/// Returns the membership of a cluster whose members have all joined.
fn membership(count: u64) -> Membership {
    let joined = |member: Member| Member {
        directory_id: Some(100 + member.id.0),
        ..member
    };
    Membership {
        cluster: CLUSTER,
        token_hash: token_hash("token"),
        ..Membership::initial(voters(count).into_iter().map(joined))
    }
}

/// Returns the settings of one of three initial members.
fn settings(id: u64) -> Settings {
    Settings {
        id: ReplicaId(id),
        address: id.to_string(),
        token: "token".into(),
        mode: Mode::Bootstrap,
        members: voters(3),
        join_at: Vec::new(),
        cluster: None,
        imports: false,
        max_initial_state_bytes: usize::MAX,
        check: None,
        timeout: Duration::from_secs(5),
    }
}

/// The directory id and the process id of the node.
const RANDOM: u64 = 101;

/// A SplitMix64 generator of values that often collide.
struct Values(u64);

impl Values {
    fn pick<T, const N: usize>(&mut self, values: [T; N]) -> T {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        values.into_iter().nth((mixed >> 32) as usize % N).unwrap()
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
        Vec::from_iter((0..self.pick([0, 1, 2, 4])).map(|_| self.member()))
    }

    fn member(&mut self) -> Member {
        let (id, voter) = (self.id(), Some(Role::Voter));
        let replacement = Replacement {
            directory_id: self.id().directory_id,
            is_promoted: self.flag(),
        };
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
                ..membership(0)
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
        let reply = JoinReply {
            address: self.address(),
            process: RANDOM,
            outcome: self.outcome(),
        };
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

#[derive(Default)]
struct TestHost {
    now: Now,
    workers: Option<Workers<Nothing>>,
}

impl Host<Nothing> for TestHost {
    fn create_machine(&mut self) -> Result<Nothing, StorageError> {
        Ok(Nothing)
    }
    fn storage(&mut self) -> Box<dyn Storage> {
        let disk = Arc::new(MemoryDisk::new());
        Box::new(WalStorage::on(disk, "data", Options::default()).without_threads())
    }
    fn send(&mut self, _: &str, _: Box<Message>) {}
    fn create_engine(
        &mut self,
        replica: StartingReplica,
        machine: Nothing,
        config: Config,
    ) -> Result<(Engine<Nothing>, Workers<Nothing>), StartError> {
        replica.begin(
            machine,
            config,
            Default::default(),
            Default::default(),
            self.now,
        )
    }
    fn start_workers(
        &mut self,
        workers: Workers<Nothing>,
        _: Option<MemberFileWriter>,
    ) -> Result<(), StartError> {
        self.workers = Some(workers);
        Ok(())
    }
    fn random(&mut self) -> u64 {
        RANDOM
    }
    fn now(&self) -> Now {
        self.now
    }
}

/// Runs a node, and returns its last state if it has entered a cluster.
fn run(values: &mut Values) -> Option<State> {
    let (mode, count) = values.pick([
        (Mode::Bootstrap, 1),
        (Mode::Bootstrap, 2),
        (Mode::Join, 2),
        (Mode::Idle, 0),
    ]);
    let settings = Settings {
        mode,
        members: voters(count),
        imports: values.flag(),
        ..settings(1)
    };
    let observer = Observer::new(settings.id, Vec::new());
    let status = SharedStatus::new(settings.id, Timing::default(), observer, false);
    let marker = StopMarker {
        disk: Arc::new(MemoryDisk::new()),
        dir: "data".into(),
    };
    let (mut node, mut host) = (
        Node::new(settings, None, marker, status.into()),
        TestHost::default(),
    );
    let mut inputs: Vec<EngineInput<Nothing>> = Vec::new();
    node.step(&mut host, []);
    for _ in 0..80 {
        host.now.monotonic += values.pick([0, SECOND / 20, SECOND / 2]);
        inputs.push(EngineInput::message(values.message().into()));
        let Some(engine) = node.engine_mut() else {
            if let Step::Failed(_) = node.step(&mut host, inputs.drain(..)) {
                return None;
            }
            continue;
        };
        let outputs = engine.step(host.now, inputs.drain(..));
        engine.raft().check_invariants();
        if outputs.stop.is_some() {
            break;
        }
        if let Some(write) = outputs.write {
            let outcome = host.workers.as_mut()?.log.run([write]).unwrap();
            outcome.for_each_input(|input| inputs.push(EngineInput::Raft(input)));
        }
    }
    Some(node.engine()?.raft().state())
}

#[test]
fn arbitrary_join_messages_cause_no_panic() {
    let mut values = Values(0);
    let states = Vec::from_iter((0..500).map(|_| run(&mut values)));
    for state in [None, Some(State::PreCandidate), Some(State::Leader)] {
        assert!(states.contains(&state), "no run has ended in {state:?}");
    }
}
