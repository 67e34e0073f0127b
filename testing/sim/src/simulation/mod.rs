//! Simulations of any state machine, and their results.

mod coverage_points;
mod repeat;
pub(crate) mod runs;

use std::collections::BTreeMap;
use std::fmt;

use littleraft_testing::internal::random::Random;

use crate::report::Report;
use crate::settings::Options;

/// The random number generator for a workload. It produces the same sequence in every run of a
/// seed.
pub struct WorkloadRng<'a>(&'a mut Random);

impl WorkloadRng<'_> {
    /// Returns a number below `bound`, or zero if `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }
}

/// Statistics for a set of successful runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Passed {
    /// The number of runs.
    pub seeds: u64,
    /// The simulated time, in nanoseconds.
    pub virtual_nanos: u64,
    /// The number of commands that were applied and acknowledged.
    pub applied: u64,
    /// The number of commands that were not applied or have an unknown outcome.
    pub refused: u64,
    /// The number of linearizable reads.
    pub reads: u64,
    /// The number of times each fault and coverage point was reached.
    pub reached: BTreeMap<&'static str, u64>,
}

/// A failed run, shrunk to a minimal reproduction.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failed {
    /// The seed.
    pub seed: u64,
    /// The name of the violated invariant.
    pub invariant: &'static str,
    /// The simulated time until the violation, in nanoseconds.
    pub virtual_nanos: u64,
    /// A description of the violation, followed by the events leading up to it.
    pub description: String,
    /// The options that reproduce the violation.
    pub options: Options,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { faults, fault_ms, .. } = &self.options;
        let seed = self.seed;
        let seconds = self.virtual_nanos as f64 / 1e9;
        write!(f, "seed {seed}, after {seconds:.3} s: {}: {}", self.invariant, self.description)?;
        write!(f, "\nShrunk to {fault_ms} ms with these faults: {faults}.")?;
        let command = repeat::command(seed, &self.options);
        write!(f, "\nReproduce it with: {command}")
    }
}

/// Uses the `Display` output, so that the panic message of `unwrap` is readable.
impl fmt::Debug for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failed {}

impl Passed {
    fn add_run(&mut self, report: &Report) {
        let reached = report.coverage.counts().filter(|(_, count)| *count > 0);
        self.add(&Self {
            seeds: 1,
            virtual_nanos: report.virtual_nanos,
            applied: report.acknowledged,
            refused: report.refused + report.unknown,
            reads: report.reads,
            reached: reached.collect(),
        });
    }

    /// Adds the statistics of `other` to `self`.
    pub fn add(&mut self, other: &Self) {
        self.seeds += other.seeds;
        self.virtual_nanos += other.virtual_nanos;
        self.applied += other.applied;
        self.refused += other.refused;
        self.reads += other.reads;
        for (point, count) in &other.reached {
            *self.reached.entry(point).or_default() += count;
        }
    }
}
