//! Measures the peak memory and the maximum write latency of a replica that takes snapshots of a
//! large map. Needs Linux.

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{fs, thread};

use clap::Parser;
use imbl::OrdMap;
use littleraft::config::Config;
use littleraft::transport::MemoryCluster;
use littleraft::{Context, Replica, StateMachine};
use littleraft_benches::{Bound, Flags, Report, Spread, temp_dir_in};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const VALUE_BYTES: usize = 250;
const VALUES_PER_COMMAND: u64 = 2_000;
const LATENCY_MAX_MS: f64 = 100.0;
const WRITE_INTERVAL: Duration = Duration::from_millis(1);
/// How long writes continue after a snapshot, because old files are deleted in the background.
const CLEANUP_TIME: Duration = Duration::from_secs(2);

type Pair = (u64, String);
type Result<T> = std::result::Result<T, Box<dyn Error>>;

trait Map: Extend<Pair> + Clone + Default + Serialize + DeserializeOwned + Send + 'static {}
impl Map for BTreeMap<u64, String> {}
impl Map for OrdMap<u64, String> {}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Store<M, const CLONES: bool, const VERIFIES: bool = true>(M);

impl<M: Map, const CLONES: bool, const VERIFIES: bool> StateMachine for Store<M, CLONES, VERIFIES> {
    type Command = Vec<Pair>;
    type Response = ();

    const VERIFY_SNAPSHOTS: bool = VERIFIES;

    fn apply(&mut self, pairs: Self::Command, _: &Context) {
        self.0.extend(pairs);
    }

    fn clone_for_snapshot(&self) -> Option<Self> {
        CLONES.then(|| self.clone())
    }
}

/// One value per round. Memory is a multiple of the size of the data.
#[derive(Default)]
struct Samples {
    peak_memory: Vec<f64>,
    snapshot_latency_ms: Vec<f64>,
    idle_latency_ms: Vec<f64>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Mode {
    /// A `BTreeMap`, which is serialized between two commands
    Plain,
    /// A `BTreeMap` with `clone_for_snapshot`
    Clone,
    /// An `imbl::OrdMap` with `clone_for_snapshot`
    Persistent,
    /// The same without `VERIFY_SNAPSHOTS`, so that no second copy is allocated and freed
    Unverified,
}

#[derive(Parser)]
struct Options {
    /// The state machine
    #[arg(long, default_value = "persistent")]
    mode: Mode,
    /// The size of the data
    #[arg(long, default_value = "1000")]
    megabytes: u64,
    /// The number of measurements
    #[arg(long, default_value = "3")]
    rounds: usize,
    #[command(flatten)]
    flags: Flags,
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    let (samples, memory_max) = match options.mode {
        Mode::Plain => (measure::<Store<BTreeMap<_, _>, false>>(&options)?, 3.1),
        Mode::Clone => (measure::<Store<BTreeMap<_, _>, true>>(&options)?, 4.5),
        Mode::Persistent => (measure::<Store<OrdMap<_, _>, true>>(&options)?, 3.5),
        Mode::Unverified => (measure::<Store<OrdMap<_, _>, true, false>>(&options)?, 2.0),
    };
    let mut report = Report::new("snapshot_memory", options.flags.json);
    let memory = Spread::of(&samples.peak_memory);
    report.check("peak memory", "times the data", memory, Bound::AtMost(memory_max));
    report.figure("maximum latency without a snapshot", "ms", Spread::of(&samples.idle_latency_ms));
    let name = "maximum latency during a snapshot";
    let latency = Spread::of(&samples.snapshot_latency_ms);
    match options.mode {
        Mode::Persistent | Mode::Unverified => {
            report.check(name, "ms", latency, Bound::AtMost(LATENCY_MAX_MS))
        }
        _ => report.figure(name, "ms", latency),
    }
    Ok(report.finish())
}

fn measure<S: StateMachine<Command = Vec<Pair>> + Default>(options: &Options) -> Result<Samples> {
    let dir = temp_dir_in(&options.flags.dir);
    let mut config = Config::default();
    config.timeout = Duration::from_secs(300);
    let replica = Replica::builder(1)
        .members([(1, "first")])
        .cluster(MemoryCluster::new().link(1))
        .config(config)
        .data_dir(dir.path().join("1"))
        .start(S::default)?;

    let megabytes = options.megabytes;
    let keys = megabytes * 1_000_000 / VALUE_BYTES as u64;
    let mut samples = Samples::default();
    // Later rounds reveal memory that the allocator has kept from an earlier snapshot.
    for _ in 0..options.rounds {
        for first in (0..keys).step_by(VALUES_PER_COMMAND as usize) {
            replica.propose((first..first + VALUES_PER_COMMAND).map(pair).collect()).wait()?;
        }
        let snapshot = replica.take_snapshot();
        let saving = max_latency_ms(&replica, keys, |_| snapshot.is_ready())?;
        snapshot.wait()?;
        let write_briefly = || max_latency_ms(&replica, keys, |elapsed| elapsed > CLEANUP_TIME);
        samples.snapshot_latency_ms.push(saving.max(write_briefly()?));
        samples.idle_latency_ms.push(write_briefly()?);
        samples.peak_memory.push(peak_megabytes()? / megabytes as f64);
    }
    replica.stop().wait()?;
    dir.close()?;
    Ok(samples)
}

fn pair(key: u64) -> Pair {
    (key, "x".repeat(VALUE_BYTES))
}

/// Overwrites scattered keys, one at a time, until `is_done` accepts the elapsed time.
fn max_latency_ms(
    replica: &Replica<impl StateMachine<Command = Vec<Pair>>>,
    keys: u64,
    is_done: impl Fn(Duration) -> bool,
) -> Result<f64> {
    let started_at = Instant::now();
    let mut max = Duration::ZERO;
    while !is_done(started_at.elapsed()) {
        let sent_at = Instant::now();
        replica.propose(vec![pair(fastrand::u64(..keys))]).wait()?;
        max = max.max(sent_at.elapsed());
        thread::sleep(WRITE_INTERVAL);
    }
    Ok(max.as_secs_f64() * 1e3)
}

/// Returns the highest resident set size of this process so far.
fn peak_megabytes() -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let mut words = status.split_whitespace().skip_while(|word| *word != "VmHWM:");
    let kibibytes: f64 = words.nth(1).ok_or("no peak is reported")?.parse()?;
    Ok(kibibytes * 1024.0 / 1e6)
}
