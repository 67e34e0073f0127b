//! Feeds arbitrary peer messages and requests to the Raft core, in arbitrary order.

#![no_main]

use arbitrary::Arbitrary;
use libfuzzer_sys::fuzz_target;
use littleraft_core::message::Body;
use littleraft_core::{
    Change, Codec, Config, Entry, EntryKind, Identity, Input, Member, MemberId, Membership,
    Message, Now, Proposal, Raft, ReplicaId, Restored, SnapshotMeta,
};
use littleraft_fuzz::Decoded;

const CLUSTER: u64 = 9;
const TICK_NANOS: u64 = 10_000_000;

#[derive(Arbitrary, Debug)]
enum Event {
    Elapse {
        ticks: u8,
    },
    SetWallClock(u64),
    Read(u8),
    Propose(u8, Decoded<Proposal>),
    ProposeChanges(u8, Decoded<Vec<Change>>),
    Receive {
        sender: Sender,
        term: Term,
        body: Decoded<Body>,
        /// Replaces the payloads of membership entries, which are unlikely to be valid otherwise.
        membership: Option<Decoded<Membership>>,
    },
}

#[derive(Arbitrary, Debug)]
enum Sender {
    Second,
    Third,
    Any {
        replica: u8,
        directory_id: u8,
        process: u8,
    },
}

/// The term of a message, relative to that of the replica.
#[derive(Arbitrary, Debug)]
enum Term {
    Current,
    Next,
    Any(u64),
}

fuzz_target!(|events: Vec<Event>| {
    let mut replica = Replica::new();
    for event in events {
        if let Some(input) = replica.input_for(event) {
            replica.step(input);
        }
    }
});

/// The replica under test, which is the first in a cluster of three and starts with an empty log.
struct Replica {
    raft: Raft,
    now: Now,
}

impl Replica {
    fn new() -> Self {
        let members = (1..=3).map(|id| Member {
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
                membership: Membership::initial(members),
                ..SnapshotMeta::default()
            },
            ..Restored::default()
        };
        let now = Now::default();
        let raft = Raft::new(Config::new(&identity, 0), restored, now);
        let raft = raft.expect("config should be valid");
        Self { raft, now }
    }

    /// Converts an event to an input, and advances the clocks if the event does.
    fn input_for(&mut self, event: Event) -> Option<Input> {
        Some(match event {
            Event::Elapse { ticks } => {
                self.now.monotonic += u64::from(ticks) * TICK_NANOS;
                Input::Wake
            }
            Event::SetWallClock(nanos) => {
                self.now.wall = nanos;
                Input::Wake
            }
            Event::Read(id) => Input::Read(id.into()),
            Event::Propose(number, proposal) => Input::Propose {
                number: number.into(),
                proposal: proposal.0?,
            },
            Event::ProposeChanges(number, changes) => Input::Propose {
                number: number.into(),
                proposal: Proposal::changes(&changes.0?),
            },
            Event::Receive {
                sender,
                term,
                body,
                membership,
            } => {
                let mut body = body.0?;
                if let Some(Decoded(Some(membership))) = membership {
                    set_memberships(&mut body, &membership);
                }
                Input::Message(Box::new(self.message(sender, term, body)))
            }
        })
    }

    fn message(&self, sender: Sender, term: Term, body: Body) -> Message {
        let (from, process) = match sender {
            Sender::Second => (MemberId::new(2, 2), 1),
            Sender::Third => (MemberId::new(3, 3), 1),
            Sender::Any {
                replica,
                directory_id,
                process,
            } => {
                let member = MemberId::new(u64::from(replica), directory_id.into());
                (member, process.into())
            }
        };
        Message {
            cluster: CLUSTER,
            from,
            to: self.raft.config().id,
            process,
            term: match term {
                Term::Current => self.raft.term(),
                Term::Next => self.raft.term() + 1,
                Term::Any(term) => term,
            },
            body,
        }
    }

    /// Handles `input`, and then completes all storage work at once.
    fn step(&mut self, input: Input) {
        let mut inputs = vec![input];
        while !inputs.is_empty() {
            for input in inputs.drain(..) {
                self.raft.step(self.now, input);
            }
            let outputs = self.raft.outputs(self.now);
            if let Some(write) = outputs.write {
                inputs.push(Input::Synced(write.id));
            }
            if let Some(index) = outputs.apply.last() {
                inputs.push(Input::Applied(index));
            }
            for (_, chunk) in outputs.chunks {
                if chunk.done {
                    inputs.push(Input::SnapshotStored(chunk.base));
                }
            }
            for fetch in outputs.fetch {
                inputs.push(Input::Fetched(fetch.to, Vec::new()));
            }
        }
    }
}

fn set_memberships(body: &mut Body, membership: &Membership) {
    let Body::AppendEntries(append) = body else {
        return;
    };
    let mut entries: Vec<Entry> = append.entries.to_vec();
    for entry in &mut entries {
        if entry.kind == EntryKind::Membership {
            entry.payload = membership.to_bytes();
        }
    }
    append.entries = entries.into();
}
