//! Prints the results.

use std::time::Duration;

use littleraft_sim::{Coverage, Histogram, Report};

use crate::arguments::Arguments;

/// Totals for all runs.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    seeds: u64,
    pub(crate) failed: Vec<u64>,
    simulated_nanos: u64,
    /// The number of client requests.
    operations: u64,
    /// The combined hash of all runs, in seed order.
    hash: u64,
    pub(crate) coverage: Coverage,
}

impl Tally {
    pub(crate) fn add(&mut self, report: &Report) {
        self.seeds += 1;
        if report.violation.is_some() {
            self.failed.push(report.seed);
        }
        self.simulated_nanos += report.virtual_nanos;
        self.operations += report.acknowledged + report.reads + report.refused + report.unknown;
        self.hash = (self.hash ^ report.hash).wrapping_mul(0x0100_0000_01b3);
        self.coverage.add(&report.coverage);
    }
}

pub(crate) fn report(report: &Report, arguments: &Arguments) {
    if arguments.json {
        println!("{}", json(report));
    } else {
        println!("{}", line(report));
    }
    // Shrinking takes dozens of runs, and the JSON object already has the violation.
    if !(arguments.json && arguments.keep_going) {
        failure(report, arguments);
    }
}

/// Prints the violation, if any, and a command that reproduces it.
fn failure(report: &Report, arguments: &Arguments) {
    if let Some(failed) = Histogram::shrink(&arguments.options(), report) {
        let seed = failed.seed;
        let seconds = failed.virtual_nanos as f64 / 1e9;
        let invariant = failed.invariant;
        let description = &failed.description;
        let command = arguments.repro_command(seed, &failed.options);
        eprintln!("seed {seed}, after {seconds:.3} s: {invariant}: {description}");
        eprintln!("Reproduce it with: {command} --trace");
    }
}

fn line(report: &Report) -> String {
    format!(
        "seed {:>4}: {} replicas, {:>3} s, {:>6} events, {:>5} committed, {:>5} acknowledged, \
         {:>5} reads, {:>5} refused, {:>4} unknown, hash {:016x}",
        report.seed,
        report.replicas,
        report.virtual_nanos / 1_000_000_000,
        report.events,
        report.committed,
        report.acknowledged,
        report.reads,
        report.refused,
        report.unknown,
        report.hash
    )
}

fn json(report: &Report) -> String {
    let violation = match &report.violation {
        Some(violation) => format!("{:?}", violation.to_string()),
        None => "null".into(),
    };
    format!(
        "{{\"seed\": {}, \"replicas\": {}, \"virtual_ms\": {}, \"events\": {}, \"committed\": {}, \
         \"acknowledged\": {}, \"reads\": {}, \"refused\": {}, \"unknown\": {}, \
         \"hash\": \"{:016x}\", \"violation\": {violation}}}",
        report.seed,
        report.replicas,
        report.virtual_nanos / 1_000_000,
        report.events,
        report.committed,
        report.acknowledged,
        report.reads,
        report.refused,
        report.unknown,
        report.hash
    )
}

/// Prints the totals for all runs.
pub(crate) fn tally(tally: &Tally, wall: Duration, arguments: &Arguments) {
    let simulated = tally.simulated_nanos as f64 / 1e9;
    let wall = wall.as_secs_f64();
    let seeds = tally.seeds;
    let failed = tally.failed.len();
    let hash = tally.hash;
    let operations = tally.operations as f64 / simulated.max(1e-9);
    let speedup = simulated / wall.max(1e-9);
    let cpu = cpu_time().map_or(wall * arguments.jobs() as f64, |cpu| cpu.as_secs_f64());
    let per_core = simulated / cpu.max(1e-9);
    if arguments.json {
        let counts: Vec<String> =
            tally.coverage.counts().map(|(name, count)| format!("{name:?}: {count}")).collect();
        println!(
            "{{\"seeds\": {seeds}, \"failed\": {:?}, \"simulated_s\": {simulated:.0}, \
             \"wall_s\": {wall:.1}, \"cpu_s\": {cpu:.1}, \"speedup\": {speedup:.0}, \
             \"speedup_per_core\": {per_core:.0}, \"operations_per_s\": {operations:.0}, \
             \"hash\": \"{hash:016x}\", \"coverage\": {{{}}}}}",
            tally.failed,
            counts.join(", ")
        );
        return;
    }
    for (name, count) in tally.coverage.counts() {
        println!("{count:>9} {name}");
    }
    println!(
        "{seeds} seeds, {simulated:.0} s simulated in {wall:.1} s, {speedup:.0} times faster than \
         real time ({per_core:.0} times per core), {operations:.0} operations per simulated \
         second, {failed} failed, hash {hash:016x}"
    );
    if let Some(missed) = tally.coverage.first_missed().filter(|_| arguments.coverage) {
        eprintln!("never reached: {missed}");
    }
}

/// Returns the CPU time of this process. Unlike wall-clock time, CPU time does not depend on other
/// load on the host.
#[cfg(unix)]
fn cpu_time() -> Option<Duration> {
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    spent.try_into().ok()
}

#[cfg(not(unix))]
fn cpu_time() -> Option<Duration> {
    None
}
