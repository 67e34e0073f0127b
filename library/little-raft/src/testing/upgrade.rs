//! The compatibility check for two versions of a state machine.

use std::fmt::Debug;

use little_raft_engine::raw::RawStateMachine;

use super::state_machine::{Step, restore, snapshot};
use super::{Violation, ensure, violation};

const OLD_DECODES: &str = "a command that the old version cannot apply has a higher `min_version`";
const NEW_DECODES: &str = "the new version can apply the commands of the old version";
const SAME_EFFECT: &str = "both versions behave identically until the cluster version rises, so a \
                           command that uses a new field has a higher `min_version`, and other \
                           changes depend on `Context::version`";
const DECLARED: &str = "no command has a `min_version` above the new `VERSION`";
/// The maximum number of timers to fire after the last command. A limit is needed because a timer
/// may reschedule itself indefinitely.
const TIMERS_MAX: usize = 1_000;
const SNAPSHOTS: &str =
    "each version restores the other's snapshots until the cluster version rises";
const COMPARABLE: &str = "at least one command is accepted at the old version";

/// Checks that two versions of a state machine can run in the same cluster during a rolling
/// upgrade. `old` and `new` return their initial states.
///
/// Both versions apply every command that the cluster would accept at the old version, according to
/// the new version's `min_version`. After each command, their responses, digests and timers must be
/// equal, and restoring the other version's snapshot must yield the same state. Commands are one
/// second apart, and timers that are pending after the last command are fired too.
///
/// Include commands that use every new variant and field. The check then detects a change that
/// lacks a version bump, such as a field that the old version would silently ignore:
///
/// ```
/// use little_raft::{Context, StateMachine, testing};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct OldAdd {
///     amount: u64,
/// }
///
/// #[derive(Serialize, Deserialize)]
/// struct Add {
///     amount: u64,
///     #[serde(default)]
///     reset: bool,
/// }
///
/// # #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
/// # struct OldCounter(u64);
/// # impl StateMachine for OldCounter {
/// #     type Command = OldAdd;
/// #     type Response = ();
/// #     fn apply(&mut self, add: OldAdd, _: &Context) {
/// #         self.0 += add.amount;
/// #     }
/// # }
/// #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
/// struct Counter(u64);
///
/// impl StateMachine for Counter {
///     type Command = Add;
///     type Response = ();
///
///     const VERSION: u32 = 1;
///
///     // Without this method, the check fails.
///     fn min_version(add: &Add) -> u32 {
///         if add.reset { 1 } else { 0 }
///     }
///
///     fn apply(&mut self, add: Add, _: &Context) {
///         self.0 = add.amount + if add.reset { 0 } else { self.0 };
///     }
/// }
///
/// let commands = [false, true].map(|reset| Add { amount: 5, reset });
/// testing::upgrade(OldCounter::default, Counter::default, commands).unwrap();
/// ```
///
/// # Errors
/// Returns the first violated requirement.
pub fn upgrade<Old, New>(
    old: impl Fn() -> Old,
    new: impl Fn() -> New,
    commands: impl IntoIterator<Item = New::Command>,
) -> Result<(), Violation>
where
    Old: RawStateMachine<Response: Debug> + PartialEq + Debug,
    New: RawStateMachine<Response: PartialEq + Debug> + PartialEq + Debug,
{
    // The second instance of the new version receives each command in the form in which an old
    // replica would have proposed it.
    let (mut old_machine, mut new_machines) = (old(), [new(), new()]);
    let mut last_step = None;
    for (number, command) in commands.into_iter().enumerate() {
        let min_version = New::min_version(&command);
        let found = || format!("command {number} needs version {min_version}");
        ensure(min_version <= New::VERSION, DECLARED, found)?;
        if min_version > Old::VERSION {
            continue;
        }
        let step = Step::new::<New>(number, &command, Old::VERSION)?;
        let old_response = step.apply(&mut old_machine, OLD_DECODES)?;
        let steps = [step.clone(), reencoded::<Old>(step.clone())?];
        for (step, machine) in steps.iter().zip(&mut new_machines) {
            let response = step.apply(machine, NEW_DECODES)?;
            compare_responses::<Old, New>(step, &old_response, &response)?;
            compare_states(step, (&old_machine, old()), (machine, new()))?;
        }
        last_step = Some(step);
    }
    let mut step = last_step.ok_or_else(|| violation(COMPARABLE, "nothing was compared"))?;
    let [mut new_machine, _] = new_machines;
    for _ in 0..TIMERS_MAX {
        let Some(time) = old_machine.next_deadline() else {
            break;
        };
        let context = step.advance_to(time);
        old_machine.on_timer(context);
        new_machine.on_timer(context);
        compare_states(&step, (&old_machine, old()), (&new_machine, new()))?;
    }
    Ok(())
}

fn reencoded<M: RawStateMachine>(mut step: Step) -> Result<Step, Violation> {
    let encoding = M::COMMAND_ENCODING;
    let command = (encoding.decode)(&step.command).and_then(|decoded| (encoding.encode)(&decoded));
    step.command = command.map_err(|error| step.failed(OLD_DECODES, error))?;
    Ok(step)
}

/// Compares responses of different types by their encoded bytes, or as text if they have no
/// encoding.
fn compare_responses<Old, New>(
    step: &Step,
    old: &Old::Response,
    new: &New::Response,
) -> Result<(), Violation>
where
    Old: RawStateMachine<Response: Debug>,
    New: RawStateMachine<Response: PartialEq + Debug>,
{
    let Some((from, to)) = Old::RESPONSE_ENCODING.zip(New::RESPONSE_ENCODING) else {
        let (old, new) = (format!("{old:?}"), format!("{new:?}"));
        return step.compare(SAME_EFFECT, "responses", &old, &new);
    };
    let converted = (from.encode)(old).and_then(|bytes| (to.decode)(&bytes));
    let converted = converted.map_err(|error| step.failed(SAME_EFFECT, error))?;
    step.compare(SAME_EFFECT, "responses", &converted, new)
}

/// Compares the states of the two versions. Because their types differ, a snapshot of each state is
/// restored into a blank instance of the other version.
fn compare_states<Old, New>(
    step: &Step,
    (old, blank_old): (&Old, Old),
    (new, blank_new): (&New, New),
) -> Result<(), Violation>
where
    Old: RawStateMachine + PartialEq + Debug,
    New: RawStateMachine + PartialEq + Debug,
{
    let upgraded = restore(blank_new, &mut snapshot(old, SNAPSHOTS)?, SNAPSHOTS)?;
    step.compare(SAME_EFFECT, "states", &upgraded, new)?;
    let downgraded = restore(blank_old, &mut snapshot(new, SNAPSHOTS)?, SNAPSHOTS)?;
    step.compare(SAME_EFFECT, "states", old, &downgraded)?;
    if let Some((old, new)) = old.digest().zip(new.digest()) {
        step.compare(SAME_EFFECT, "digests", &old, &new)?;
    }
    step.compare(
        SAME_EFFECT,
        "timers",
        &old.next_deadline(),
        &new.next_deadline(),
    )
}
