//! A whole Raft replica in one file: one thread that connects the algorithm to a disk, a network
//! and a state machine. `docs/tutorials/tour/little-replica.md` explains it.
//!
//! `cargo run --example little` starts three replicas, and adds one to their counter.
//!
//! This is for learning. It omits reads, retries, snapshots, membership changes and limits, and a
//! slow disk delays its heartbeats. It cannot detect lost data, so delete the directories
//! `little-1` to `little-3` only together. The crate `littleraft` adds all of this.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use littleraft_core::{
    Config, Entry, EntryKind, Identity, Input, Instant, MemberId, Membership, Message, Now,
    NumberGenerator, Outputs, Proposal, Raft, Rejection, ReplicaId,
};
use littleraft_wal::{Disk, Options, RealDisk, Wal};

#[cfg(test)]
mod tests;

const IDS: [u64; 3] = [1, 2, 3];

type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

/// The state to replicate. The same commands must always produce the same state.
trait StateMachine {
    fn apply(&mut self, command: &[u8]) -> Vec<u8>;
}

/// The network. It may lose, duplicate and reorder messages.
trait Cluster {
    fn send(&self, message: Box<Message>);
}

/// Receives a response or a rejection. If neither arrives, the command may or may not be applied.
type Caller = Sender<Result<Vec<u8>, Rejection>>;

enum Request {
    Message(Box<Message>),
    Propose(Vec<u8>, Caller),
}

struct Replica<M, C> {
    raft: Raft,
    wal: Wal,
    state_machine: M,
    cluster: C,
    now: Now,
    numbers: NumberGenerator,
    /// The callers of the commands that are not applied yet, by proposal number.
    callers: BTreeMap<u64, Caller>,
}

impl<M: StateMachine, C: Cluster> Replica<M, C> {
    /// Reads the term, the vote and the log. `state_machine` must be new, because the log is
    /// applied again from its start.
    fn open(id: u64, disk: Arc<dyn Disk>, state_machine: M, cluster: C) -> Result<Self> {
        // A fixed directory id is safe only as long as the directory is never lost.
        let identity = Identity { cluster: 1, replica: ReplicaId(id), directory_id: id };
        let directory = format!("little-{id}");
        let (wal, mut log) = Wal::open(disk, directory.as_ref(), Options::default(), &identity)?;
        log.restored.base.membership = Membership::of_voters(IDS.map(|id| MemberId::new(id, id)));
        // Two random numbers distinguish this process's messages and proposals from all others.
        let config = Config::new(&identity, fastrand::u64(..));
        let numbers = NumberGenerator::new(fastrand::u32(..));
        let now = Now::default();
        let raft = Raft::new(config, log.restored, now)?;
        Ok(Self { raft, wal, state_machine, cluster, now, numbers, callers: BTreeMap::new() })
    }

    /// Waits for a request or a timer, takes a step, and repeats. A disk error stops the replica.
    fn run(mut self, requests: Receiver<Request>) -> Result<()> {
        let started_at = std::time::Instant::now();
        let clock = || Instant::ZERO + started_at.elapsed();
        loop {
            let deadline = self.raft.deadline().unwrap_or(Instant::MAX);
            let request = match requests.recv_timeout(deadline - clock()) {
                Ok(request) => Some(request),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            self.now.monotonic = clock();
            self.step(request)?;
        }
    }

    /// Passes the request to the core, fires its timers, and handles the outputs.
    fn step(&mut self, request: Option<Request>) -> Result<()> {
        match request {
            Some(Request::Message(message)) => self.input(Input::Message(message)),
            Some(Request::Propose(command, caller)) => self.propose(command, caller),
            None => {}
        }
        self.input(Input::Wake);
        // Handling outputs produces new inputs, which may produce more outputs.
        loop {
            let outputs = self.raft.outputs(self.now);
            if outputs.is_empty() {
                return Ok(());
            }
            self.handle_outputs(outputs)?;
        }
    }

    /// A leader appends the command to its log, and a follower forwards it to the leader.
    fn propose(&mut self, command: Vec<u8>, caller: Caller) {
        let number = self.numbers.take();
        self.callers.insert(number, caller);
        self.input(Input::Propose { number, proposal: Proposal::command(command) });
    }

    /// The other fields of `outputs` are only for logging, or for features that are omitted.
    fn handle_outputs(&mut self, outputs: Outputs) -> Result<()> {
        for message in outputs.messages {
            self.cluster.send(message);
        }
        if let Some(write) = outputs.write {
            self.wal.append(&[&write])?;
            self.input(Input::Synced(write.id));
        }
        // Persist before replying (Raft §5.2): `append` has returned, so the write is durable.
        if let Some(message) = outputs.acknowledgment {
            self.cluster.send(message);
        }
        // A lagging follower needs entries that are no longer in memory.
        for fetch in outputs.fetch {
            let entries = self.wal.reader().read(fetch.first, fetch.last, fetch.max_bytes)?;
            self.input(Input::Fetched(fetch.to, entries));
        }
        if let Some(committed) = outputs.apply.last() {
            self.apply_up_to(committed)?;
        }
        for (number, rejection) in outputs.rejected {
            if let Some(caller) = self.callers.remove(&number) {
                let _ = caller.send(Err(rejection));
            }
        }
        Ok(())
    }

    /// Reads committed entries from the disk, in batches that fit into memory, and applies them.
    fn apply_up_to(&mut self, last: u64) -> Result<()> {
        while self.raft.last_applied() < last {
            let first = self.raft.last_applied() + 1;
            for entry in self.wal.reader().read(first, last, self.raft.config().max_apply_bytes)? {
                // The other kinds of entries, such as a new leader's no-op, are for the core.
                if entry.kind == EntryKind::Command {
                    self.apply(&entry);
                }
                self.input(Input::Applied(entry.position.index));
            }
        }
        Ok(())
    }

    /// Every replica applies the command, but only the one that proposed it has a caller.
    fn apply(&mut self, entry: &Entry) {
        let response = self.state_machine.apply(&entry.payload);
        if let Some(caller) = self.callers.remove(&entry.proposal) {
            let _ = caller.send(Ok(response)); // The caller may have stopped waiting.
            // A leader drops a proposal that was overtaken, so the earlier ones were lost.
            self.callers.retain(|&number, _| number > entry.proposal);
        }
    }

    fn input(&mut self, input: Input) {
        self.raft.step(self.now, input);
    }
}

/// A state machine that counts its commands.
#[derive(Default)]
struct Counter(u64);

impl StateMachine for Counter {
    fn apply(&mut self, _command: &[u8]) -> Vec<u8> {
        self.0 += 1;
        self.0.to_string().into()
    }
}

/// A network within one process, with a channel to each replica.
impl Cluster for Vec<Sender<Request>> {
    fn send(&self, message: Box<Message>) {
        // A message to a stopped replica is lost.
        let _ = self[message.to.replica.0 as usize - 1].send(Request::Message(message));
    }
}

fn main() -> Result<()> {
    let (senders, receivers): (Vec<_>, Vec<_>) = IDS.iter().map(|_| channel()).unzip();
    for (id, requests) in IDS.into_iter().zip(receivers) {
        let replica = Replica::open(id, Arc::new(RealDisk), Counter::default(), senders.clone())?;
        thread::spawn(|| replica.run(requests).expect("disk should work"));
    }
    let total = loop {
        let (caller, outcome) = channel();
        senders[0].send(Request::Propose(b"increment".into(), caller))?;
        // Only a rejected command is safe to retry. It is rejected until a leader is elected.
        match outcome.recv_timeout(Duration::from_secs(10)).or(Err("outcome is unknown"))? {
            Ok(total) => break total,
            Err(_) => thread::sleep(Duration::from_millis(100)),
        }
    };
    println!("total: {}", String::from_utf8(total)?);
    Ok(())
}
