//! Runs seeds and shrinks failing runs.

use std::fmt::Debug;
use std::io;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use littleraft::raw::RawStateMachine;
use littleraft_testing::internal::disk::SimDisk;
use littleraft_testing::internal::random::Random;

use super::coverage_points::coverage;
use super::{Failed, Passed, WorkloadRng, repeat};
use crate::clock::MILLI;
use crate::fault::Fault;
use crate::host::leader_tasks::{LeaderTasks, TaskFactory};
use crate::report::{Report, Violation, panic_message};
use crate::settings::Options;
use crate::world::World;
use crate::{disk_faults, scenarios};

/// Simulates a cluster of a state machine under random faults, once per seed.
///
/// After every command, the replicas must agree on the `Debug` output of its response, and on their
/// [digests](RawStateMachine::digest).
///
/// ```
/// use littleraft_sim::{Histogram, Simulation};
///
/// let mut simulation = Simulation::new(Histogram::default, |random| vec![random.below(10) as u8]);
/// simulation.options.faults = "kill,loss".parse().unwrap();
/// simulation.options.fault_ms = 2_000;
/// assert!(simulation.run(7).violation.is_none());
/// ```
pub struct Simulation<'a, M> {
    /// The options for each run.
    pub options: Options,
    make: Box<dyn Fn(&SimDisk) -> io::Result<M> + 'a>,
    workload: Box<dyn FnMut(&mut Random) -> Vec<u8> + 'a>,
    leader_tasks: Option<TaskFactory<M>>,
}

impl<'a, M: RawStateMachine<Response: Debug>> Simulation<'a, M> {
    /// Creates a simulation. `make` creates a state machine in its initial state, and `workload`
    /// generates commands.
    pub fn new<C: Into<M::Command>>(
        make: impl Fn() -> M + 'a,
        workload: impl FnMut(&mut WorkloadRng<'_>) -> C + 'a,
    ) -> Self {
        Self::durable(move |_| Ok(make()), workload)
    }

    /// Creates a simulation of a durable state machine, which `make` opens on the replica's disk at
    /// each startup. All its files must be in [`STATE_DIR`](crate::STATE_DIR). They are subject to
    /// the same power failures and I/O errors as the log.
    pub fn durable<C: Into<M::Command>>(
        make: impl Fn(&SimDisk) -> io::Result<M> + 'a,
        mut workload: impl FnMut(&mut WorkloadRng<'_>) -> C + 'a,
    ) -> Self {
        Self {
            options: Options::default(),
            make: Box::new(make),
            workload: Box::new(move |random| {
                let encoded =
                    M::COMMAND_ENCODING.encode(&workload(&mut WorkloadRng(random)).into());
                encoded.expect("command should be encodable").into()
            }),
            leader_tasks: None,
        }
    }

    /// Adds background tasks, which `find` creates from each leader's state machine. A run fails if
    /// any task is unfinished at the end.
    pub fn with_leader_tasks(
        mut self,
        find: impl Fn(&M) -> Box<dyn LeaderTasks> + Send + Sync + 'static,
    ) -> Self {
        self.leader_tasks = Some(Arc::new(find));
        self
    }

    /// Runs these seeds, stopping at the first violation. If the environment variable
    /// `LITTLE_RAFT_REPEAT` is set, only the run that it specifies is executed, and each event is
    /// printed.
    ///
    /// # Errors
    ///
    /// Returns the failed run, shrunk to as few fault kinds and as short a duration as possible.
    pub fn run_all(&mut self, mut seeds: RangeInclusive<u64>) -> Result<Passed, Failed> {
        let mut passed = Passed::default();
        if let Some((seed, options)) = repeat::requested_run() {
            let disks = self.options.disks;
            self.options = Options { disks, ..options };
            seeds = seed..=seed;
        }
        for seed in seeds {
            let report = self.run(seed);
            match self.shrink(&report) {
                Some(failed) => return Err(failed),
                None => passed.add_run(&report),
            }
        }
        Ok(passed)
    }

    /// Runs one seed.
    pub fn run(&mut self, seed: u64) -> Report {
        let mut world = World::new(seed, &self.options, &*self.make, &mut *self.workload);
        world.application.leader_tasks.clone_from(&self.leader_tasks);
        let replicas = world.initial_members.len() as u64;
        let ended = catch_unwind(AssertUnwindSafe(|| {
            let fault_nanos = self.options.fault_ms * MILLI;
            if self.options.disks {
                disk_faults::run(&mut world, fault_nanos)
            } else {
                scenarios::run(&mut world, fault_nanos)
            }
        }));
        let ended = ended.unwrap_or_else(|panic| {
            Err(world.with_context(Violation {
                invariant: "no panic",
                description: panic_message(&*panic),
            }))
        });
        let counts = world.clients.counts;
        let mut coverage = coverage(&world.reached, self.options.disks);
        if counts.retries > 0 {
            coverage.count("command retried", counts.retries);
        }
        Report {
            seed,
            replicas,
            hash: world.journal.hash(),
            events: world.journal.lines(),
            virtual_nanos: world.now,
            acknowledged: counts.applied,
            reads: counts.reads,
            refused: counts.not_applied,
            unknown: counts.unknown,
            committed: world.ledger.lock().last(),
            coverage,
            violation: ended.err(),
        }
    }

    /// Shrinks a failed run to a simpler run that causes the same violation. Returns `None` if the
    /// report has no violation.
    pub fn shrink(&mut self, report: &Report) -> Option<Failed> {
        let violation = report.violation.clone()?;
        let before = self.options.clone();
        let mut failed = Failed {
            seed: report.seed,
            invariant: violation.invariant,
            virtual_nanos: report.virtual_nanos,
            description: violation.description,
            options: before.clone(),
        };
        failed.options.trace = false;
        loop {
            let previous = failed.options.clone();
            let kinds: &[Fault] = if previous.disks { &[Fault::PowerCut] } else { &Fault::ALL };
            for kind in kinds {
                self.try_to_shrink(&mut failed, |options| {
                    options.faults.0.retain(|known| known != kind);
                });
            }
            self.try_to_shrink(&mut failed, |options| {
                options.fault_ms = options.fault_ms * 2 / 3;
            });
            if failed.options == previous {
                break;
            }
        }
        self.options = before;
        Some(failed)
    }

    fn try_to_shrink(&mut self, failed: &mut Failed, change: impl FnOnce(&mut Options)) {
        self.options = failed.options.clone();
        change(&mut self.options);
        if self.options == failed.options {
            return;
        }
        let report = self.run(failed.seed);
        let violation = report.violation;
        if let Some(reproduced) =
            violation.filter(|violation| violation.invariant == failed.invariant)
        {
            failed.description = reproduced.description;
            failed.virtual_nanos = report.virtual_nanos;
            failed.options = self.options.clone();
        }
    }
}
