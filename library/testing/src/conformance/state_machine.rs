//! The conformance check for a state machine.

use std::cell::Cell;
use std::fmt::Debug;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io, thread};

use littleraft::Context;
use littleraft::internal::Format;
use littleraft::raw::{
    Bytes, DurableStateMachine, Kind, LibraryState, LogId, RawStateMachine, Snapshot,
};
use littleraft_core::Codec;

use super::{Violation, ensure, violation};

const DETERMINISTIC: &str = "the same commands produce the same responses and the same state";
const CLOCK: &str = "`apply` takes the time from its `Context`, and not from the system clock";
const SNAPSHOT: &str = "a snapshot restores the complete state at the time it was taken";
const DURABLE: &str = "after `sync`, the last commit is durable and survives reopening";
const UNCOMMITTED: &str =
    "`apply` stores nothing before `commit`, unless `applied_index` returns the command's index";
const EMPTY: &str = "`is_empty` returns whether the store is in its initial state";
const COMMANDS: &str = "every command can be encoded, decoded and applied";
const RESPONSES: &str = "a response is unchanged by encoding and decoding";

/// Checks that a state machine is deterministic, that its snapshots are complete, and that its
/// commands and responses survive encoding. `factory` returns the initial state.
///
/// States and responses are compared with `==`, so `PartialEq` must cover all replicated data.
/// States must also have the same [digest](littleraft::StateMachine::digest), as in production. A
/// state machine that stores its state on disk can compare its contents, and should use
/// [`durable_state_machine`].
///
/// Pass a few hundred commands, including invalid ones. The check applies them again a second
/// later, which detects a dependence on the system clock unless its unit is longer than that. A
/// [`Test`](crate::Test) also covers crashes and network faults.
///
/// ```
/// use std::collections::HashSet;
///
/// use littleraft::{Context, StateMachine};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
/// struct Set(HashSet<u32>);
///
/// impl StateMachine for Set {
///     type Command = u32;
///     type Response = bool;
///
///     fn apply(&mut self, value: u32, _: &Context) -> bool {
///         self.0.insert(value)
///     }
/// }
///
/// littleraft_testing::state_machine(Set::default, [1, 2, 1]).unwrap();
/// ```
///
/// # Errors
/// Returns the first violated requirement.
pub fn state_machine<M>(
    factory: impl Fn() -> M,
    commands: impl IntoIterator<Item = M::Command>,
) -> Result<(), Violation>
where
    M: RawStateMachine<Response: PartialEq + Debug> + PartialEq + Debug,
{
    let mut one = factory();
    let mut other = factory();
    let mut history = Vec::new();
    for (number, command) in commands.into_iter().enumerate() {
        let step = Step::new::<M>(number, &command)?;
        let mut view = snapshot(&one, SNAPSHOT)?;
        let response = step.apply(&mut one, COMMANDS)?;
        // Write the snapshot only after the state has changed, as a real replica would.
        let mut restored = restore(factory(), &mut view, SNAPSHOT)?;
        step.compare_states(SNAPSHOT, &other, &restored)?;
        for (machine, requirement) in [(&mut other, DETERMINISTIC), (&mut restored, SNAPSHOT)] {
            let other_response = step.apply(machine, COMMANDS)?;
            step.compare(requirement, "responses", &response, &other_response)?;
            step.compare_states(requirement, &one, machine)?;
        }
        if let Some(encoding) = M::RESPONSE_ENCODING {
            let decoded = encoding.encode(&response).and_then(|bytes| encoding.decode(&bytes));
            let decoded = decoded.map_err(|error| step.violation(RESPONSES, error))?;
            step.compare(RESPONSES, "responses", &response, &decoded)?;
        }
        let state = write(&mut snapshot(&one, SNAPSHOT)?, SNAPSHOT)?;
        history.push((step, response, state));
    }
    let restored = restore(factory(), &mut snapshot(&one, SNAPSHOT)?, SNAPSHOT)?;
    ensure(restored == one, SNAPSHOT, || {
        format!("the final states differ: {one:?} and {restored:?}")
    })?;
    repeat_later(factory, history)
}

/// Checks that each step has the same response and state in another second of the system clock.
fn repeat_later<M>(
    factory: impl Fn() -> M,
    history: Vec<(Step, M::Response, Vec<u8>)>,
) -> Result<(), Violation>
where
    M: RawStateMachine<Response: PartialEq + Debug> + PartialEq + Debug,
{
    thread::sleep(Duration::from_secs(1));
    let mut later = factory();
    for (step, response, mut state) in history {
        step.compare(CLOCK, "responses", &response, &step.apply(&mut later, COMMANDS)?)?;
        let earlier = restore(factory(), &mut state, SNAPSHOT)?;
        step.compare_states(CLOCK, &earlier, &later)?;
    }
    Ok(())
}

/// Runs the checks of [`state_machine`] on a state machine that is stored on disk, and checks that
/// it resumes from each commit after it is reopened. `open` receives empty subdirectories of `dir`.
///
/// The state machine is also reopened between each `apply` and its `commit`, as after a crash. It
/// must then have lost the command, or report it as its
/// [`applied_index`](DurableStateMachine::applied_index).
/// [`is_empty`](DurableStateMachine::is_empty) must distinguish the initial state from all others,
/// even if no position was committed.
///
/// # Errors
/// Returns the first violated requirement.
///
/// # Panics
/// Panics if an empty directory cannot be created or opened.
pub fn durable_state_machine<M>(
    dir: &Path,
    open: impl Fn(&Path) -> io::Result<M>,
    commands: impl IntoIterator<Item = M::Command, IntoIter: Clone>,
) -> Result<(), Violation>
where
    M: DurableStateMachine<Response: PartialEq + Debug> + PartialEq + Debug,
{
    let created = Cell::new(0);
    let create = || {
        let dir = dir.join(created.replace(created.get() + 1).to_string());
        let machine = fs::create_dir_all(&dir).and_then(|()| open(&dir));
        (machine.expect("empty directory should open"), dir)
    };
    let commands = commands.into_iter();
    state_machine(|| create().0, commands.clone())?;
    let (mut machine, dir) = create();
    let (mut other, _) = create();
    let (initial, _) = create();
    expect_empty(&initial, true, "a new store")?;
    for (number, command) in commands.enumerate() {
        let step = Step::new::<M>(number, &command)?;
        let reopen = |machine: M, requirement| {
            drop(machine);
            open(&dir).map_err(|error| step.violation(requirement, error))
        };
        step.apply_command(&mut machine, COMMANDS)?;
        machine = reopen(machine, UNCOMMITTED)?;
        if machine.applied_index() != Some(step.context.index) {
            step.compare_states(UNCOMMITTED, &other, &machine)?;
            step.apply_command(&mut machine, COMMANDS)?;
        }
        step.finish(&mut machine, COMMANDS)?;
        step.apply(&mut other, COMMANDS)?;

        machine.sync().map_err(|error| step.violation(DURABLE, error))?;
        let committed = Some(step.committed());
        step.compare(DURABLE, "commits", &committed, &machine.last_persisted())?;
        machine = reopen(machine, DURABLE)?;
        step.compare(DURABLE, "commits", &committed, &machine.last_persisted())?;
        step.compare_states(DURABLE, &other, &machine)?;

        if other != initial {
            // Like data from before the cluster, the copy has no committed position.
            let copy = restore(create().0, &mut snapshot(&other, SNAPSHOT)?, SNAPSHOT)?;
            expect_empty(&copy, false, &format!("the state after command {number}"))?;
        }
    }
    Ok(())
}

fn expect_empty(
    machine: &impl DurableStateMachine,
    expected: bool,
    what: &str,
) -> Result<(), Violation> {
    let is_empty = machine.is_empty().map_err(|error| violation(EMPTY, error))?;
    ensure(is_empty == expected, EMPTY, || format!("it returned {is_empty} for {what}"))
}

/// An encoded command and the context in which it is applied.
struct Step {
    number: usize,
    command: Bytes,
    context: Context,
}

impl Step {
    /// Encodes a command, given its zero-based position in the sequence. The timestamps of
    /// consecutive commands are one second apart.
    fn new<M: RawStateMachine>(number: usize, command: &M::Command) -> Result<Self, Violation> {
        let index = number as u64 + 1;
        let mut context = Context::new(index, UNIX_EPOCH + Duration::from_secs(index));
        context.version = M::VERSION;
        let command = M::COMMAND_ENCODING
            .encode_checked(command, Format::V0_5)
            .map_err(|error| violation(COMMANDS, format!("command {number} failed: {error}")))?;
        Ok(Self { number, command, context })
    }

    /// Applies and commits the command, and then fires the timer if it is due.
    fn apply<M: RawStateMachine>(
        &self,
        machine: &mut M,
        requirement: &'static str,
    ) -> Result<M::Response, Violation> {
        let response = self.apply_command(machine, requirement)?;
        self.finish(machine, requirement).map(|()| response)
    }

    fn apply_command<M: RawStateMachine>(
        &self,
        machine: &mut M,
        requirement: &'static str,
    ) -> Result<M::Response, Violation> {
        let command = M::COMMAND_ENCODING.decode(&self.command);
        command
            .and_then(|command| machine.apply(command, &self.context))
            .map_err(|error| self.violation(requirement, error))
    }

    /// Commits the applied command, and then fires the timer if it is due.
    fn finish<M: RawStateMachine>(
        &self,
        machine: &mut M,
        requirement: &'static str,
    ) -> Result<(), Violation> {
        self.commit(machine, requirement)?;
        if machine.next_deadline().is_some_and(|at| at <= self.context.time) {
            machine.on_timer(&self.context);
            self.commit(machine, requirement)?;
        }
        Ok(())
    }

    /// Returns the arguments of the commit that follows this command.
    fn committed(&self) -> (LogId, LibraryState) {
        let index = self.context.index;
        (LogId::new(index, 1), LibraryState(index.to_bytes()))
    }

    fn commit<M: RawStateMachine>(
        &self,
        machine: &mut M,
        requirement: &'static str,
    ) -> Result<(), Violation> {
        let (position, library) = self.committed();
        M::Kind::commit(machine, position, &library)
            .map_err(|error| self.violation(requirement, error))
    }

    fn violation(&self, requirement: &'static str, error: io::Error) -> Violation {
        violation(requirement, format!("command {} failed: {error}", self.number))
    }

    fn compare<T: PartialEq + Debug>(
        &self,
        requirement: &'static str,
        what: &str,
        one: &T,
        other: &T,
    ) -> Result<(), Violation> {
        let number = self.number;
        ensure(one == other, requirement, || {
            format!("the {what} differ at command {number}: {one:?} and {other:?}")
        })
    }

    fn compare_states<M>(
        &self,
        requirement: &'static str,
        one: &M,
        other: &M,
    ) -> Result<(), Violation>
    where
        M: RawStateMachine + PartialEq + Debug,
    {
        self.compare(requirement, "states", one, other)?;
        self.compare(requirement, "digests", &digest(one), &digest(other))?;
        self.compare(requirement, "timers", &one.next_deadline(), &other.next_deadline())
    }
}

/// Returns what the replicas compare.
fn digest<M: RawStateMachine>(machine: &M) -> Option<u64> {
    machine.digest().or_else(|| (M::HASHING?.state)(machine))
}

fn snapshot<M: RawStateMachine>(
    machine: &M,
    requirement: &'static str,
) -> Result<M::Snapshot, Violation> {
    let snapshot = machine.snapshot();
    snapshot.map_err(|error| violation(requirement, format!("taking a snapshot failed: {error}")))
}

fn write(snapshot: &mut impl Snapshot, requirement: &'static str) -> Result<Vec<u8>, Violation> {
    let mut bytes = Vec::new();
    snapshot
        .write_to(&mut bytes)
        .map_err(|error| violation(requirement, format!("writing a snapshot failed: {error}")))?;
    Ok(bytes)
}

fn restore<M: RawStateMachine>(
    mut machine: M,
    snapshot: &mut impl Snapshot,
    requirement: &'static str,
) -> Result<M, Violation> {
    let bytes = write(snapshot, requirement)?;
    machine
        .restore(&mut &bytes[..])
        .map_err(|error| violation(requirement, format!("restoring a snapshot failed: {error}")))?;
    M::Kind::commit(&mut machine, LogId::default(), &LibraryState::default())
        .map_err(|error| violation(requirement, format!("committing failed: {error}")))?;
    Ok(machine)
}
