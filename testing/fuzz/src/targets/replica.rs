//! A target that feeds arbitrary peer messages to the Raft core, in arbitrary order.

use arbtest::arbitrary::{Result, Unstructured};
use littleraft_core::{
    Config, Identity, Input, LogId, Member, MemberId, Membership, Message, Now, Raft, ReplicaId,
    Restored, SnapshotMeta,
};

use crate::values::{body, member_id, number, proposal};

const CLUSTER: u64 = 9;
const INPUTS_MAX: usize = 40;
const TIME_STEP_NS: u64 = 150_000_000;

pub fn run(u: &mut Unstructured<'_>) -> Result<()> {
    let mut replica = Replica::new();
    for _ in 0..u.int_in_range(0..=INPUTS_MAX)? {
        let input = input(u, &replica)?;
        replica.step(input);
        replica.handle_outputs(u)?;
    }
    Ok(())
}

/// Generates an input. Most messages are from a known peer, with a term close to the replica's.
fn input(u: &mut Unstructured<'_>, replica: &Replica) -> Result<Input> {
    Ok(match u.int_in_range(0..=9)? {
        0 => Input::Wake,
        1 => Input::Propose {
            number: number(u)?,
            proposal: proposal(u)?,
        },
        2 => Input::Read(number(u)?),
        _ => {
            let from = u.int_in_range(2..=3)?;
            Input::Message(Box::new(Message {
                cluster: CLUSTER,
                from: if u.ratio(9, 10)? {
                    MemberId::new(from, from)
                } else {
                    member_id(u)?
                },
                to: replica.raft.config().id,
                process: u.int_in_range(1..=2)?,
                term: if u.ratio(1, 20)? {
                    number(u)?
                } else {
                    replica.raft.term() + u.int_in_range(0..=1)?
                },
                body: body(u)?,
            }))
        }
    })
}

/// The replica under test, which is replica 1 in a cluster of three and starts with an empty log.
struct Replica {
    raft: Raft,
    now: Now,
}

impl Replica {
    fn new() -> Self {
        let initial_members = (1..=3).map(|id| Member {
            directory_id: Some(id),
            ..Member::voter(id, "")
        });
        let identity = Identity {
            cluster: CLUSTER,
            replica: ReplicaId(1),
            directory_id: 1,
        };
        let restored = Restored {
            base: SnapshotMeta {
                position: LogId::default(),
                membership: Membership::initial(initial_members),
                ..SnapshotMeta::default()
            },
            ..Restored::default()
        };
        let now = Now::default();
        let raft = Raft::new(Config::new(&identity, 0), restored, now);
        Self {
            raft: raft.expect("config should be valid"),
            now,
        }
    }

    fn step(&mut self, input: Input) {
        self.raft.step(self.now, input);
    }

    /// Advances time, and executes the outputs.
    fn handle_outputs(&mut self, u: &mut Unstructured<'_>) -> Result<()> {
        self.now.monotonic += u.int_in_range(0..=TIME_STEP_NS)?;
        self.now.wall = number(u)?;
        loop {
            let out = self.raft.outputs(self.now);
            let mut inputs = Vec::new();
            inputs.extend(out.write.map(|write| Input::Synced(write.id)));
            inputs.extend(out.apply.last().map(Input::Applied));
            let whole = out.chunks.into_iter().filter(|(_, chunk)| chunk.done);
            inputs.extend(whole.map(|(_, chunk)| Input::SnapshotStored(chunk.base)));
            inputs.extend(
                out.fetch
                    .into_iter()
                    .map(|fetch| Input::Fetched(fetch.to, Vec::new())),
            );
            if inputs.is_empty() {
                return Ok(());
            }
            for input in inputs {
                self.step(input);
            }
        }
    }
}
