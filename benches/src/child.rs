//! A replica in a child process. It reads one command per line from its parent, and replies to each
//! command with one line of JSON.
//!
//! The `builds` benchmark runs the child of another commit, so a change to this protocol prevents
//! comparisons with earlier commits.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, thread};

use clap::Parser;
use littleraft::config::Config;
use littleraft::membership::{MemberChange, ReplicaId};
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::status::{State, Status};
use littleraft::transport::TcpCluster;
use littleraft::{Context, Replica};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::delayed::Delayed;
use crate::disk::ObservedDisk;
use crate::figures::median;
use crate::flood::{SLOW_APPLY, SLOW_COMMAND, flood, light_load};
use crate::transfer::transfer_snapshot;

/// The first argument of a child process.
pub(crate) const SUBCOMMAND: &str = "be-replica";
/// The contents of every proposal and leader query.
const PAYLOAD: &[u8] = &[7; 64];
/// The interval at which a client retries its write until there is a leader.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// The results of a write workload.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct WriteStats {
    /// The number of acknowledged writes.
    pub count: f64,
    /// Acknowledged writes per second.
    pub rate: f64,
    /// The median latency of a write, in microseconds.
    pub median_us: f64,
    /// The 99th percentile of the latency, in microseconds.
    pub p99_us: f64,
    /// WAL syncs in this process per acknowledged write.
    pub syncs: f64,
}

/// The status that a member reports.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Whether the member is the leader.
    pub is_leader: bool,
    /// The ID of its leader, or 0 if it has none.
    pub leader: u64,
    /// The current term.
    pub term: u64,
    /// The committed index.
    pub committed: u64,
    /// The applied index.
    pub applied: u64,
}

/// The arguments after [`SUBCOMMAND`].
#[derive(Parser)]
struct Arguments {
    id: u64,
    members: String,
    dir: PathBuf,
    witness: Option<u64>,
    #[arg(long)]
    idle: Option<String>,
    #[arg(long)]
    round_trip: Option<u64>,
}

/// If this process was started as a replica, runs the replica until stdin is closed and then exits.
/// Otherwise, returns immediately.
pub fn run_replica_if_child() {
    if env::args().nth(1).is_some_and(|word| word == SUBCOMMAND) {
        let arguments = Arguments::parse_from(env::args().skip(1));
        if Some(arguments.id) == arguments.witness {
            serve_as_witness(arguments.id, &arguments.members, &arguments.dir);
        } else {
            serve(arguments);
        }
        std::process::exit(0);
    }
}

fn serve_as_witness(id: u64, members: &str, dir: &Path) {
    let mut config = Config::default();
    config.witnesses.push(id.into());
    let replica = Replica::builder(id)
        .members((1..).zip(members.split(',')))
        .config(config)
        .data_dir(dir)
        .start_witness()
        .expect("witness should start");
    for line in io::stdin().lock().lines() {
        assert_eq!(line.expect("failed to read from stdin"), "status");
        respond(&status(&replica.status()));
    }
}

fn serve(Arguments { id, members, dir, witness, idle, round_trip }: Arguments) {
    let syncs = Arc::new(AtomicU64::new(0));
    let mut config = Config::default();
    config.witnesses.extend(witness.map(ReplicaId));
    let mut builder = Replica::<Counter>::builder(id);
    builder = match idle {
        Some(address) => builder.idle(address),
        None => builder.members((1..).zip(members.split(','))),
    };
    if let Some(round_trip) = round_trip.map(Duration::from_millis) {
        builder = builder.cluster(Delayed::new(TcpCluster::new(Vec::new(), None), round_trip));
    }
    let counted = syncs.clone();
    let count_sync = move || {
        counted.fetch_add(1, Relaxed);
    };
    let replica = builder
        .config(config)
        .data_dir(dir)
        .disk(ObservedDisk::new(count_sync))
        .start(|| Counter(0))
        .expect("replica should start");
    let has_load = Arc::new(AtomicBool::new(false));
    for line in io::stdin().lock().lines() {
        let line = line.expect("failed to read from stdin");
        let words: Vec<&str> = line.split(' ').collect();
        let response = match words[..] {
            ["status"] => status(&replica.status()),
            ["run", operation, clients, millis] => {
                run(&replica, &syncs, operation, parse_number(clients), parse_number(millis))
            }
            ["flood", millis, ref timeout @ ..] => {
                json!(flood(
                    &replica,
                    parse_millis(millis),
                    timeout.first().copied().map(parse_millis)
                ))
            }
            ["light-load", millis] => json!(light_load(&replica, parse_millis(millis))),
            ["add-learner", id, address] => add_learner(&replica, parse_number(id), address),
            ["snapshot"] => json!(transfer_snapshot().as_micros() as u64),
            ["write-once"] => write_once(&replica),
            ["cpu"] => cpu_micros(),
            ["start-load", clients] => start_load(&replica, &has_load, parse_number(clients)),
            ["stop-load"] => stop_load(&has_load),
            ["probe"] => probe(&replica),
            _ => panic!("unknown command: {line}"),
        };
        respond(&response);
    }
}

fn respond(response: &Value) {
    let mut out = io::stdout().lock();
    let written = writeln!(out, "{response}").and_then(|()| out.flush());
    written.expect("failed to write to stdout");
}

fn parse_number(word: &str) -> u64 {
    word.parse().expect("argument should be a number")
}

fn parse_millis(word: &str) -> Duration {
    Duration::from_millis(parse_number(word))
}

fn status(status: &Status) -> Value {
    json!(MemberStatus {
        is_leader: status.state == State::Leader,
        leader: status.leader.map_or(0, |leader| leader.0),
        term: status.term,
        committed: status.committed,
        applied: status.applied,
    })
}

/// Measures an operation from `clients` concurrent clients, each with one request in flight.
fn run(
    replica: &Replica<Counter>,
    syncs: &AtomicU64,
    operation: &str,
    clients: u64,
    millis: u64,
) -> Value {
    let before = syncs.load(Relaxed);
    let started_at = Instant::now();
    let until = started_at + Duration::from_millis(millis);
    let (mut micros, seconds) = if operation == "pipelined-write" {
        let micros = pipeline_until(replica, clients as usize, until);
        // Use the mean time per client, because the last write can add a whole round trip.
        let seconds = micros.iter().sum::<f64>() / 1e6 / clients as f64;
        (micros, seconds)
    } else {
        (run_threads(replica, operation, clients, until), started_at.elapsed().as_secs_f64())
    };
    let synced = syncs.load(Relaxed) - before;
    micros.sort_by(f64::total_cmp);
    let count = micros.len() as f64;
    let p99_us = micros[micros.len() * 99 / 100];
    json!(WriteStats {
        count,
        rate: count / seconds,
        median_us: median(micros),
        p99_us,
        syncs: synced as f64 / count,
    })
}

fn run_threads(
    replica: &Replica<Counter>,
    operation: &str,
    clients: u64,
    until: Instant,
) -> Vec<f64> {
    thread::scope(|scope| {
        let clients: Vec<_> =
            (0..clients).map(|_| scope.spawn(|| repeat_until(replica, operation, until))).collect();
        clients
            .into_iter()
            .flat_map(|client| client.join().expect("client should not panic"))
            .collect()
    })
}

fn repeat_until(replica: &Replica<Counter>, operation: &str, until: Instant) -> Vec<f64> {
    let mut micros = Vec::new();
    loop {
        let started_at = Instant::now();
        if started_at >= until {
            return micros;
        }
        request(replica, operation).expect("request should succeed");
        micros.push(started_at.elapsed().as_secs_f64() * 1e6);
    }
}

/// Keeps `count` writes in flight from one thread, because thousands of threads would dominate the
/// CPU time.
fn pipeline_until(replica: &Replica<Counter>, count: usize, until: Instant) -> Vec<f64> {
    let propose = || (Instant::now(), replica.propose(Bytes::from_static(PAYLOAD)));
    let mut in_flight: VecDeque<_> = (0..count).map(|_| propose()).collect();
    let mut micros = Vec::new();
    while let Some((started_at, write)) = in_flight.pop_front() {
        write.wait().expect("write should succeed");
        micros.push(started_at.elapsed().as_secs_f64() * 1e6);
        if Instant::now() < until {
            in_flight.push_back(propose());
        }
    }
    micros
}

fn request(replica: &Replica<Counter>, operation: &str) -> Result<(), Box<dyn std::error::Error>> {
    let payload = Bytes::from_static(PAYLOAD);
    match operation {
        "write" => _ = replica.propose(payload).wait()?,
        "read" => replica.read(|_| ()).wait()?,
        "read-at-least" => replica.read_at_least(1, |_| ()).wait()?,
        "read-stale" => replica.read_stale(|_| ()).wait()?.value,
        "query" => _ = replica.query_leader(payload).wait()?,
        _ => panic!("unknown operation: {operation}"),
    }
    Ok(())
}

fn write_once(replica: &Replica<Counter>) -> Value {
    let write = replica.propose(Bytes::from_static(PAYLOAD));
    write.wait().expect("write should succeed");
    json!({})
}

fn add_learner(replica: &Replica<Counter>, id: u64, address: &str) -> Value {
    let change = replica.change_members(MemberChange::new().add_learner(id, address));
    change.wait().expect("membership change should succeed");
    json!({})
}

fn cpu_micros() -> Value {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    json!(time.tv_sec * 1_000_000 + time.tv_nsec / 1000)
}

/// Starts a background load that runs until the `stop-load` command or until the process exits.
fn start_load(replica: &Replica<Counter>, has_load: &Arc<AtomicBool>, clients: u64) -> Value {
    has_load.store(true, Relaxed);
    for _ in 0..clients {
        let replica = replica.clone();
        let has_load = has_load.clone();
        thread::spawn(move || {
            while has_load.load(Relaxed) {
                // The result does not matter for the load.
                let _ = replica.propose(Bytes::from_static(PAYLOAD)).wait();
            }
        });
    }
    json!({})
}

fn stop_load(has_load: &AtomicBool) -> Value {
    has_load.store(false, Relaxed);
    json!({})
}

/// Proposes a command at fixed intervals, without waiting for earlier commands to complete, until
/// one of them is acknowledged.
fn probe(replica: &Replica<Counter>) -> Value {
    let mut in_flight = Vec::new();
    let mut next = Instant::now();
    loop {
        if Instant::now() >= next {
            in_flight.push(replica.propose(Bytes::from_static(PAYLOAD)));
            next += PROBE_INTERVAL;
        }
        while let Some(ended) = in_flight.iter().position(|pending| pending.is_ready()) {
            if in_flight.swap_remove(ended).wait().is_ok() {
                return json!({});
            }
        }
        thread::sleep(Duration::from_micros(500));
    }
}

/// A state machine that counts its commands.
#[derive(Default)]
pub struct Counter(pub u64);

impl RawStateMachine for Counter {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<u64> {
        if command == SLOW_COMMAND {
            thread::sleep(SLOW_APPLY);
        }
        self.0 += 1;
        Ok(self.0)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.to_le_bytes().to_vec())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}
