//! Tests that the simulator detects buggy state machines and accepts correct ones.
#![allow(missing_docs)]

use std::collections::HashMap;
use std::fmt::Debug;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Instant;

use littleraft::Context;
use littleraft::raw::{
    Bytes, Durable, DurableStateMachine, Encoding, InMemory, LibraryState, LogId, RawStateMachine,
};
use littleraft_sim::{Failed, Histogram, Passed, STATE_DIR, SimDisk, Simulation, WorkloadRng};
use littleraft_wal::Disk;

/// A bug in a state machine.
#[derive(Clone, Copy, Default, PartialEq)]
enum Bug {
    /// Its responses depend on the order of a hash map.
    #[default]
    Order,
    /// Its responses depend on a clock.
    Clock,
    /// Its snapshots omit values that were counted only once.
    Snapshot,
}

/// A [`Histogram`] with one of these bugs.
struct BuggyMachine {
    counts: HashMap<u8, u64>,
    bug: Bug,
}

impl BuggyMachine {
    fn new(bug: Bug) -> Self {
        Self { counts: HashMap::new(), bug }
    }
}

impl RawStateMachine for BuggyMachine {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<u64> {
        *self.counts.entry(command[0]).or_default() += 1;
        Ok(match self.bug {
            Bug::Order => self.counts.values().next().copied().unwrap_or_default(),
            Bug::Clock => Instant::now().elapsed().as_nanos() as u64,
            Bug::Snapshot => self.counts[&command[0]],
        })
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        let min_count = if self.bug == Bug::Snapshot { 2 } else { 1 };
        let pairs = self.counts.iter().filter(|(_, count)| **count >= min_count);
        Ok(pairs
            .flat_map(|(value, count)| [*value].into_iter().chain(count.to_le_bytes()))
            .collect())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut histogram = Histogram::default();
        histogram.restore(snapshot)?;
        self.counts = histogram.counts.into_iter().collect();
        Ok(())
    }
}

fn simulate<M: RawStateMachine<Response: Debug>, C: Into<M::Command>>(
    make: impl Fn() -> M,
    workload: impl FnMut(&mut WorkloadRng<'_>) -> C,
    seeds: RangeInclusive<u64>,
) -> Result<Passed, Failed> {
    Simulation::new(make, workload).run_all(seeds)
}

fn bytes(random: &mut WorkloadRng<'_>) -> Vec<u8> {
    vec![random.below(200) as u8]
}

#[test]
fn correct_state_machine_passes() {
    let passed = simulate(Histogram::default, bytes, 1..=20).expect("simulation should pass");
    assert!(passed.applied > 1_000, "{passed:?}");
    assert!(passed.reached["command retried"] > 100, "{passed:?}");
    for point in [
        "witness dropped replicated entries",
        "witness transferred leadership",
        "reads by token",
        "stale reads",
        "conditional command rejected",
        "conditional command applied",
        "conditional membership change applied",
    ] {
        assert!(passed.reached.contains_key(point), "{point}: {passed:?}");
    }
}

#[test]
fn each_bug_is_detected_and_diagnosed() {
    for (bug, text) in [
        (Bug::Order, "not deterministic"),
        (Bug::Clock, "not deterministic"),
        (Bug::Snapshot, "snapshot is incomplete"),
    ] {
        let failed = simulate(|| BuggyMachine::new(bug), bytes, 1..=200);
        let failed = failed.expect_err("simulation should fail");
        assert!(failed.to_string().contains(text), "{failed}");
        assert!(failed.to_string().contains("(incarnation "), "{failed}");
    }
}

/// A UTF-8 command is shown as text.
#[test]
fn failure_shows_the_diverging_command() {
    let command = |_: &mut WorkloadRng<'_>| "pay 5 to Zoë";
    let failed = simulate(|| BuggyMachine::new(Bug::Clock), command, 1..=200);
    let text = failed.expect_err("simulation should fail").to_string();
    assert!(text.contains("responded to \"pay 5 to Zoë\" with "), "{text}");
}

#[test]
fn printed_command_reproduces_the_failure() {
    let failed = simulate(|| BuggyMachine::new(Bug::Snapshot), bytes, 1..=200);
    let failed = failed.expect_err("simulation should fail");
    if std::env::var_os("LITTLE_RAFT_REPEAT").is_some() {
        panic!("{failed}");
    }
    let text = failed.to_string();
    let (_, command) =
        text.split_once("Reproduce it with: ").expect("failure should contain a command");
    let (variable, cargo) = command.split_once(' ').expect("command should set a variable");
    let (name, run) = variable.split_once('=').expect("variable should have a value");
    let test = "printed_command_reproduces_the_failure";
    let flags = format!("{test} -- --exact --nocapture");
    assert_eq!(cargo, format!("cargo test -p littleraft-sim {flags}"));

    let program = std::env::current_exe().expect("test binary should have a path");
    let rerun = std::process::Command::new(program)
        .args([test, "--exact", "--nocapture"])
        .env(name, run)
        .output();
    let rerun = rerun.expect("test binary should start").stderr;
    let rerun = String::from_utf8_lossy(&rerun);
    let first = text.lines().next().expect("failure message should not be empty");
    assert!(rerun.contains(first), "{rerun}\nfirst: {first}");
}

#[test]
fn shrunk_options_reproduce_the_failure() {
    let mut simulation = Simulation::new(|| BuggyMachine::new(Bug::Snapshot), bytes);
    let failed = simulation.run_all(1..=200).expect_err("simulation should fail");
    assert_ne!(failed.options, simulation.options, "options were not shrunk");
    simulation.options = failed.options;
    let violation = simulation.run(failed.seed).violation;
    assert_eq!(violation.map(|violation| violation.invariant), Some(failed.invariant));
}

#[test]
fn simulation_is_deterministic() {
    let run = || simulate(Histogram::default, bytes, 5..=8);
    assert_eq!(run(), run());
}

/// A counter that is stored on its replica's disk. The buggy variant does not sync.
struct Stored {
    count: u64,
    disk: SimDisk,
    stored: (LogId, LibraryState),
    syncs: bool,
}

impl Stored {
    fn open(disk: &SimDisk, syncs: bool) -> io::Result<Self> {
        let mut machine = Self { count: 0, disk: disk.clone(), stored: Default::default(), syncs };
        if let Ok(file) = disk.open(&Path::new(STATE_DIR).join("state")) {
            let mut numbers = [0; 24];
            file.read_at(&mut numbers, 0)?;
            let number = |at: usize| u64::from_le_bytes(numbers[at..at + 8].try_into().unwrap());
            let mut library = vec![0; file.length()? as usize - numbers.len()];
            file.read_at(&mut library, numbers.len() as u64)?;
            machine.count = number(0);
            machine.stored = (LogId::new(number(8), number(16)), LibraryState(library.into()));
        }
        Ok(machine)
    }
}

impl RawStateMachine for Stored {
    type Kind = Durable;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<u64> {
        self.count += 1;
        Ok(self.count)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.count.to_le_bytes().to_vec())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut count = [0; 8];
        snapshot.read_exact(&mut count)?;
        self.count = u64::from_le_bytes(count);
        Ok(())
    }
}

impl DurableStateMachine for Stored {
    fn commit(&mut self, upto: LogId, library: &LibraryState) -> io::Result<()> {
        let numbers = [self.count, upto.index, upto.term].map(u64::to_le_bytes);
        let dir = Path::new(STATE_DIR);
        let new = dir.join("new");
        let file = self.disk.create(&new)?;
        file.write_at(&[&numbers.concat()[..], &library.0].concat(), 0)?;
        if self.syncs {
            file.sync_data()?;
        }
        self.disk.rename(&new, &dir.join("state"))?;
        self.disk.sync_dir(dir)?;
        self.stored = (upto, library.clone());
        Ok(())
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        Some(self.stored.clone())
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.count == 0)
    }
}

#[test]
fn missing_sync_in_durable_state_machine_is_detected() {
    let run = |syncs: bool, seeds| {
        let mut simulation = Simulation::durable(|disk| Stored::open(disk, syncs), bytes);
        // Do not inject corruption, because this state machine has no checksum with which to detect
        // corrupted files.
        simulation.options.faults = "kill,all-lose-power,full-disk,loss".parse().unwrap();
        simulation.run_all(seeds)
    };
    run(false, 1..=200).expect_err("simulation should fail");
    run(true, 1..=20).expect("simulation should pass");
}
