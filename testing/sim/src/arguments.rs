//! Command-line arguments.

use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use littleraft_sim::{Faults, Options};

/// Runs a simulated cluster with injected faults once per seed, and prints a command that
/// reproduces any failure.
#[derive(Clone, Debug, Parser)]
#[command(name = "littleraft-sim")]
pub(crate) struct Arguments {
    /// Number of seeds to run
    #[arg(long, default_value_t = 200)]
    pub(crate) seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 1)]
    pub(crate) start: u64,
    /// Run for this many minutes, ignoring --seeds
    #[arg(long)]
    minutes: Option<u64>,
    /// Initial cluster size: a number, or a range such as 3..7
    #[arg(long, value_parser = range)]
    replicas: Option<(u64, u64)>,
    /// Comma-separated faults to inject, or `none`. An unknown name prints the list of faults
    #[arg(long, default_value = "all")]
    faults: String,
    /// Number of seeds to run in parallel [default: the number of cores]
    #[arg(long)]
    jobs: Option<usize>,
    /// Print one JSON object per seed, followed by a summary object
    #[arg(long)]
    pub(crate) json: bool,
    /// Print each event
    #[arg(long)]
    pub(crate) trace: bool,
    /// Continue after a seed fails
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Duration of the fault phase, in simulated milliseconds
    #[arg(long, default_value_t = 12_000)]
    fault_ms: u64,
    /// Corrupt, wipe, unmount and swap the disks of any number of members, instead of the usual
    /// faults
    #[arg(long)]
    disks: bool,
    /// Fail if any coverage point was never reached
    #[arg(long)]
    pub(crate) coverage: bool,
}

impl Arguments {
    /// Returns the number of seeds to run in parallel. Tracing uses one job to keep the output in
    /// order.
    pub(crate) fn jobs(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        if self.trace { 1 } else { self.jobs.unwrap_or(cores).max(1) }
    }

    pub(crate) fn range(&self) -> Range<u64> {
        let seeds = self.minutes.map_or(self.seeds, |_| u64::MAX);
        self.start..self.start.saturating_add(seeds)
    }

    /// Returns the options for each run.
    pub(crate) fn options(&self) -> Options {
        let invalid = |text| Self::command().error(ErrorKind::ValueValidation, text);
        let faults: Result<Faults, String> = self.faults.parse();
        Options {
            replicas: self.replicas,
            faults: faults.unwrap_or_else(|text| invalid(text).exit()),
            fault_ms: self.fault_ms,
            trace: self.trace,
            disks: self.disks,
        }
    }

    /// Returns a command that reproduces the run of `seed` with `options`.
    pub(crate) fn repro_command(&self, seed: u64, options: &Options) -> String {
        let Options { faults, fault_ms, .. } = options;
        let mut command =
            format!("cargo run -p littleraft-sim --release -- --start {seed} --seeds 1");
        if let Some((low, high)) = self.replicas {
            let _ = write!(command, " --replicas {low}..{high}");
        }
        let _ = write!(command, " --faults {faults} --fault-ms {fault_ms}");
        if options.disks {
            command.push_str(" --disks");
        }
        command
    }

    pub(crate) fn has_expired(&self, elapsed: Duration) -> bool {
        let minutes = self.minutes.map(|minutes| Duration::from_secs(60 * minutes));
        minutes.is_some_and(|minutes| elapsed >= minutes)
    }
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let number = |text: &str| text.parse::<u64>().ok();
    let (low, high) = text.split_once("..").unwrap_or((text, text));
    match (number(low), number(high)) {
        (Some(low), Some(high)) if 0 < low && low <= high && high <= 9 => Ok((low, high)),
        _ => Err(format!("{text} is not a replica count or range between 1 and 9")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses the arguments after `--`.
    fn parse_command(command: &str) -> Arguments {
        let (_, flags) = command.split_once(" -- ").expect("command should contain `--`");
        Arguments::parse_from(["littleraft-sim"].into_iter().chain(flags.split(' ')))
    }

    #[test]
    fn printed_command_reproduces_the_run() {
        let arguments = Arguments::parse_from(["littleraft-sim", "--replicas", "5"]);
        let mut options = arguments.options();
        options.faults = "kill,all-lose-power".parse().expect("fault names should be valid");
        options.fault_ms = 5_333;
        let reparsed = parse_command(&arguments.repro_command(7, &options));
        assert_eq!((reparsed.range(), reparsed.options()), (7..8, options));
    }
}
