//! Measures the peak memory of a replica that takes snapshots of a 500 MB state. Needs Linux.
//!
//! `snapshot_memory [--rounds 3] [--dir path] [--json]`

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::process::ExitCode;
use std::time::Duration;

use littleraft::config::Config;
use littleraft::transport::MemoryCluster;
use littleraft::{Context, Replica, StateMachine};
use littleraft_benches::{Bound, Options, Report, Spread, temp_dir_in};
use serde::{Deserialize, Serialize};

const VALUE_BYTES: usize = 250;
const VALUES_PER_COMMAND: u64 = 2_000;
const COMMANDS: u64 = 1_000;

#[derive(Default, Serialize, Deserialize)]
struct Store(BTreeMap<u64, String>);

impl StateMachine for Store {
    type Command = Vec<(u64, String)>;
    type Response = ();

    fn apply(&mut self, pairs: Self::Command, _: &Context) {
        self.0.extend(pairs);
    }
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let options = Options::from_command_line();
    let dir = temp_dir_in(options.find("--dir"));
    let mut config = Config::default();
    config.timeout = Duration::from_secs(300);
    let replica = Replica::builder(1)
        .members([(1, "first")])
        .cluster(MemoryCluster::new().link(1))
        .config(config)
        .data_dir(dir.path().join("1"))
        .start(Store::default)?;

    // Later rounds reveal memory that the allocator has kept from an earlier snapshot.
    let mut peaks = Vec::new();
    for _ in 0..options.or("--rounds", 3) {
        write_all_keys(&replica)?;
        replica.take_snapshot().wait()?;
        peaks.push(peak_megabytes()?);
    }
    replica.stop().wait()?;
    dir.close()?;

    let mut report = Report::new("snapshot_memory", &options);
    let target = Bound::AtMost(1_540.0);
    report.check("peak memory", "MB", Spread::of(&peaks), target);
    Ok(report.finish())
}

fn write_all_keys(replica: &Replica<Store>) -> Result<(), Box<dyn Error>> {
    for command in 0..COMMANDS {
        let keys = command * VALUES_PER_COMMAND..(command + 1) * VALUES_PER_COMMAND;
        let pairs = keys.map(|key| (key, "x".repeat(VALUE_BYTES)));
        replica.propose(pairs.collect()).wait()?;
    }
    Ok(())
}

/// Returns the highest resident set size of this process so far.
fn peak_megabytes() -> Result<f64, Box<dyn Error>> {
    let status = fs::read_to_string("/proc/self/status")?;
    let mut words = status.split_whitespace().skip_while(|word| *word != "VmHWM:");
    let kibibytes: f64 = words.nth(1).ok_or("no peak is reported")?.parse()?;
    Ok(kibibytes * 1024.0 / 1e6)
}
