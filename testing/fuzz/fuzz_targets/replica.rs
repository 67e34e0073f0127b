//! Runs three Raft cores, and drops, reorders, corrupts and replaces their messages.
//!
//! Raft does not tolerate corrupt messages, so the replicas may diverge. They must not panic.

#![no_main]

use std::collections::VecDeque;
use std::time::Duration;

use arbitrary::Arbitrary;
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use littleraft_core::message::{Body, Content, InstallSnapshot};
use littleraft_core::{
    Change, ClusterTime, Codec, Config, Identity, Input, LogId, MemberId, Membership, Message, Now,
    Outputs, Proposal, Raft, ReplicaId, Restored, SnapshotMeta,
};
use littleraft_fuzz::{Corruption, Decoded};

const REPLICAS: u64 = 3;
const TICK_NANOS: u64 = 20_000_000;
const EVENTS_MAX: usize = 100;

/// An event in the cluster. The events that concern a message apply to the oldest one in flight.
#[derive(Arbitrary, Debug)]
enum Event {
    Deliver { count: u8 },
    Drop,
    Delay,
    Corrupt(Corruption),
    ReplaceBody(Decoded<Body>),
    // The core does not send snapshots itself.
    ReplaceWithSnapshot { index: u8, term: u8 },
    Elapse { replica: u8, ticks: u8 },
    SetWallClock(u64),
    Request { replica: u8, request: Request },
}

#[derive(Arbitrary, Debug)]
enum Request {
    Command(u8),
    Propose(u8, Decoded<Proposal>),
    Change(u8, Decoded<Change>),
    Compact(u8),
    Read(u8),
    Query(u8),
    TransferLeadership(Option<u8>),
}

fuzz_target!(|events: Vec<Event>| {
    let mut cluster = Cluster::new();
    for event in events.into_iter().take(EVENTS_MAX) {
        cluster.handle(event);
    }
});

struct Cluster {
    replicas: Vec<Raft>,
    in_flight: VecDeque<Box<Message>>,
    now: Now,
}

impl Cluster {
    fn new() -> Self {
        Self {
            replicas: (1..=REPLICAS).map(new_replica).collect(),
            in_flight: VecDeque::new(),
            now: Now::default(),
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Deliver { count } => (0..count).for_each(|_| self.deliver()),
            Event::Drop => drop(self.in_flight.pop_front()),
            Event::Delay => self.in_flight.rotate_left(self.in_flight.len().min(1)),
            Event::Corrupt(corruption) => {
                if let Some(message) = self.in_flight.front_mut() {
                    corrupt(message, &corruption);
                }
            }
            Event::ReplaceBody(Decoded(None)) => {}
            Event::ReplaceBody(Decoded(Some(body))) => self.replace_body(body),
            Event::ReplaceWithSnapshot { index, term } => {
                self.replace_body(snapshot(LogId::new(index.into(), term.into())));
            }
            Event::Elapse { replica, ticks } => {
                let elapsed = Duration::from_nanos(u64::from(ticks) * TICK_NANOS);
                self.now.monotonic = self.now.monotonic + elapsed;
                self.now.cluster = self.now.cluster + elapsed;
                self.step(replica.into(), Input::Wake);
            }
            Event::SetWallClock(nanos) => self.now.cluster = ClusterTime::from_nanos(nanos),
            Event::Request { replica, request } => {
                if let Some(input) = request.into_input() {
                    self.step(replica.into(), input);
                }
            }
        }
    }

    fn replace_body(&mut self, body: Body) {
        if let Some(message) = self.in_flight.front_mut() {
            message.body = body;
        }
    }

    fn deliver(&mut self) {
        if let Some(message) = self.in_flight.pop_front() {
            self.step(message.to.replica.0, Input::Message(message));
        }
    }

    /// Passes `input` to a replica, whose `id` wraps around, and completes its storage work.
    fn step(&mut self, id: u64, input: Input) {
        let raft = &mut self.replicas[(id.wrapping_sub(1) % REPLICAS) as usize];
        let mut inputs = vec![input];
        while !inputs.is_empty() {
            for input in inputs {
                raft.step(self.now, input);
            }
            let mut outputs = raft.outputs(self.now);
            self.in_flight.extend(outputs.messages.drain(..));
            self.in_flight.extend(outputs.acknowledgment.take());
            inputs = completions(outputs);
        }
    }
}

impl Request {
    fn into_input(self) -> Option<Input> {
        let propose = |number: u8, proposal| Input::Propose { number: number.into(), proposal };
        Some(match self {
            Self::Command(number) => propose(number, Proposal::command(Bytes::new())),
            Self::Propose(number, proposal) => propose(number, proposal.0?),
            Self::Change(number, change) => propose(number, Proposal::changes(&vec![change.0?])),
            Self::Compact(index) => Input::Compact(index.into()),
            Self::Read(ticket) => Input::Read(ticket.into()),
            Self::Query(number) => Input::Query(number.into(), Bytes::new()),
            Self::TransferLeadership(target) => {
                Input::TransferLeadership(target.map(|id| ReplicaId(id.into())))
            }
        })
    }
}

fn new_replica(id: u64) -> Raft {
    let identity = Identity { cluster: 9, replica: ReplicaId(id), directory_id: id };
    let restored = Restored { base: snapshot_meta(LogId::default()), ..Restored::default() };
    let raft = Raft::new(Config::new(&identity, id), restored, Now::default());
    raft.expect("config should be valid")
}

fn snapshot_meta(position: LogId) -> SnapshotMeta {
    let membership = Membership::of_voters((1..=REPLICAS).map(|id| MemberId::new(id, id)));
    SnapshotMeta { position, membership, terms: Vec::new() }
}

/// Returns the only chunk of an empty snapshot.
fn snapshot(position: LogId) -> Body {
    Body::InstallSnapshot(Box::new(InstallSnapshot {
        rpc_id: 0,
        base: snapshot_meta(position),
        content: Content::Streamed(0),
        offset: 0,
        data: Bytes::new(),
        done: true,
    }))
}

/// Edits the encoding of `message`. An edit that makes it undecodable has no effect.
fn corrupt(message: &mut Message, corruption: &Corruption) {
    let mut bytes = message.to_bytes().to_vec();
    corruption.edit(&mut bytes);
    if let Ok(corrupted) = Message::decode(&mut bytes.into()) {
        *message = corrupted;
    }
}

/// Returns the inputs that report the completion of the work in `outputs`. Fetches fail.
fn completions(outputs: Outputs) -> Vec<Input> {
    let mut inputs = Vec::new();
    if let Some(write) = outputs.write {
        inputs.push(Input::Synced(write.id));
    }
    if let Some(index) = outputs.apply.last() {
        inputs.push(Input::Applied(index));
    }
    for query in outputs.queries {
        inputs.push(Input::QueryResponse(query, None));
    }
    for (_, chunk) in outputs.chunks {
        if chunk.done {
            inputs.push(Input::SnapshotStored(chunk.base));
        }
    }
    for fetch in outputs.fetch {
        inputs.push(Input::Fetched(fetch.to, Vec::new()));
    }
    inputs
}
