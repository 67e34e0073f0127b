//! The part of a transport's conformance check that runs real replicas.

use std::fmt::Display;
use std::io::{self, Read};
use std::thread;
use std::time::{Duration, Instant};

use littleraft::config::Config;
use littleraft::disk::MemoryDisk;
use littleraft::membership::ReplicaId;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::{Builder, Cluster, Context, Replica};

use super::{Violation, violation};

const COMMITS: &str = "two replicas elect a leader and commit commands";
const JOINS: &str = "a third replica joins and receives a snapshot";
const REJOINS: &str = "a replica that has lost its data rejoins";

/// The time after which a step has failed.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The number of commands, which is enough to compact the log several times.
const COMMANDS: usize = 100;

/// Bootstraps replicas 1 and 2, lets replica 3 join, and wipes replica 2.
pub(super) fn check<C: Cluster>(
    addresses: [&str; 3],
    mut connect: impl FnMut(ReplicaId) -> C,
) -> Result<(), Violation> {
    let mut builder = |id: u64| {
        let mut config = Config::default();
        config.snapshot_entries = Some(10);
        Replica::builder(id).disk(MemoryDisk::new()).cluster(connect(ReplicaId(id))).config(config)
    };
    let members = [(1, addresses[0]), (2, addresses[1])];
    let first = start(builder(1).members(members), COMMITS)?;
    let second = start(builder(2).members(members), COMMITS)?;
    for _ in 0..COMMANDS {
        retry(COMMITS, || first.propose(vec![0; 200].into()).wait())?;
    }

    let joiner = builder(3).join([addresses[0]]).address(addresses[2]);
    let third = start(joiner, JOINS)?;
    wait_until_voter(&third, JOINS)?;

    let stopped = second.stop().wait();
    stopped.map_err(|reason| violation(REJOINS, reason))?;
    let second = start(builder(2).members(members), REJOINS)?;
    wait_until_voter(&second, REJOINS)?;
    for replica in [first, second, third] {
        replica.stop().wait().map_err(|reason| violation(REJOINS, reason))?;
    }
    Ok(())
}

/// Starts a replica, which enters the cluster in the background.
fn start(
    builder: Builder<Buffer>,
    requirement: &'static str,
) -> Result<Replica<Buffer>, Violation> {
    builder.start(Buffer::default).map_err(|error| violation(requirement, error))
}

/// Waits until the replica has caught up and is a voter.
fn wait_until_voter(replica: &Replica<Buffer>, requirement: &'static str) -> Result<(), Violation> {
    retry(requirement, || {
        replica.read(|_| ()).wait().map_err(|error| error.to_string())?;
        if replica.status().is_voter { Ok(()) } else { Err("it is not a voter".to_owned()) }
    })
}

fn retry<T, E: Display>(
    requirement: &'static str,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, Violation> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => thread::sleep(Duration::from_millis(20)),
            outcome => return outcome.map_err(|error| violation(requirement, error)),
        }
    }
}

/// A state machine that concatenates its commands.
#[derive(Default)]
struct Buffer(Vec<u8>);

impl RawStateMachine for Buffer {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<()> {
        self.0.extend(command);
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.clone())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.0.clear();
        snapshot.read_to_end(&mut self.0).map(drop)
    }
}
