//! The functions that simulate a cluster of your own state machine, and their results.

mod coverage_points;
mod repeat;
pub(crate) mod runs;

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::{fmt, io};

use littleraft::raw::RawStateMachine;
use littleraft_testing::internal::disk::SimDisk;
use littleraft_testing::internal::random::Random;

use self::runs::Simulation;
use crate::report::Report;
use crate::settings::Options;

/// The random number generator for a workload. It produces the same sequence in every run of a
/// seed.
pub struct Chance<'a>(&'a mut Random);

impl Chance<'_> {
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
    pub reached: std::collections::BTreeMap<&'static str, u64>,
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
    pub what: String,
    /// The options that reproduce the violation.
    pub options: Options,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options {
            faults, fault_ms, ..
        } = &self.options;
        let (seed, seconds) = (self.seed, self.virtual_nanos as f64 / 1e9);
        write!(
            f,
            "seed {seed}, after {seconds:.3} s: {}: {}",
            self.invariant, self.what
        )?;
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

/// Simulates a cluster of your state machine once per seed, with crashes, message loss, partitions,
/// failing and full disks, membership changes and failovers. `make` creates a state machine in its
/// initial state, and `workload` generates commands.
///
/// This detects nondeterministic state machines (for example, ones that read a clock or iterate
/// over a hash map), incomplete snapshots, and bugs in the library. If the state machine has a
/// [`digest`], the replicas' states are compared after every command. They are always compared with
/// `==` at the end, so the order of a `HashMap` does not matter. Use [`Simulation`] for a state
/// machine without `PartialEq`.
///
/// [`digest`]: RawStateMachine::digest
///
/// # Errors
///
/// Returns the first run that violates an invariant, shrunk to as few fault kinds and as short a
/// duration as possible. The error message ends with a command that reproduces the run in the same
/// test and prints each event.
///
/// ```
/// # use littleraft::{Context, StateMachine};
/// #[derive(Default, PartialEq, serde::Serialize, serde::Deserialize)]
/// struct Counter(u64);
///
/// impl StateMachine for Counter {
///     type Command = u64;
///     type Response = u64;
///
///     fn apply(&mut self, add: u64, _: &Context) -> u64 {
///         self.0 += add;
///         self.0
///     }
/// }
///
/// littleraft_sim::simulate(Counter::default, |chance| chance.below(10), 1..=3).unwrap();
/// ```
///
/// To check your own invariants, add assertions to `apply`. The following state machine fails
/// because it is not deterministic:
///
/// ```
/// # use std::time::SystemTime;
/// # use littleraft::{Context, StateMachine};
/// #[derive(Default, PartialEq, serde::Serialize, serde::Deserialize)]
/// struct Newest(Option<SystemTime>);
///
/// impl StateMachine for Newest {
///     type Command = ();
///     type Response = Option<SystemTime>;
///
///     fn apply(&mut self, (): (), _: &Context) -> Option<SystemTime> {
///         self.0.replace(SystemTime::now()) // should be `context.time`
///     }
/// }
///
/// let failed = littleraft_sim::simulate(Newest::default, |_| (), 1..=200);
/// let failed = failed.expect_err("each replica has its own clock");
/// assert!(failed.to_string().contains("not deterministic"));
/// ```
pub fn simulate<M: RawStateMachine<Response: Debug> + PartialEq, C: Into<M::Command>>(
    make: impl Fn() -> M,
    workload: impl FnMut(&mut Chance<'_>) -> C,
    seeds: RangeInclusive<u64>,
) -> Result<Passed, Failed> {
    Simulation::new(make, workload)
        .comparing_states()
        .run_all(seeds)
}

/// Like [`simulate`], but for a state machine that persists its own state. `make` opens the state
/// machine on the replica's disk at each startup. The paths of all its files must start with
/// `machine/`. These files are subject to the same power failures and I/O errors as the log.
///
/// # Errors
///
/// See [`simulate`].
pub fn simulate_durable<M: RawStateMachine<Response: Debug>, C: Into<M::Command>>(
    make: impl Fn(&SimDisk) -> io::Result<M>,
    workload: impl FnMut(&mut Chance<'_>) -> C,
    seeds: RangeInclusive<u64>,
) -> Result<Passed, Failed> {
    Simulation::durable(make, workload).run_all(seeds)
}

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

    /// Adds the statistics of `one` to `self`.
    pub fn add(&mut self, one: &Self) {
        self.seeds += one.seeds;
        self.virtual_nanos += one.virtual_nanos;
        self.applied += one.applied;
        self.refused += one.refused;
        self.reads += one.reads;
        for (what, count) in &one.reached {
            *self.reached.entry(what).or_default() += count;
        }
    }
}
