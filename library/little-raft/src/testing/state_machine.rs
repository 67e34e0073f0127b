//! Checks a state machine.

use std::fmt::Debug;

use bytes::Bytes;

use super::{Broken, broken, ensure};
use little_raft_engine::Context;
use little_raft_engine::context::from_unix_nanos;
use little_raft_engine::raw::{RawStateMachine, Snapshot};

const DETERMINISTIC: &str =
    "the same commands give the same answers and the same state, on every replica";
const OWNED: &str =
    "a snapshot shows the state as it was when it was taken, whatever is applied meanwhile";
const WHOLE: &str = "`restore` gives back the whole state that `write_to` wrote";
const CODEC: &str = "`response_codec` gives back the response that it was given";
/// The time between two commands, in nanoseconds.
const STEP: u64 = 1_000_000_000;

/// Checks a state machine with these commands: that it's deterministic, that its snapshots are whole, and that responses can be
/// stored. `new` makes an empty one.
///
/// Give it some hundred commands, also ones that fail. The simulator (`littleraft-sim`) finds more, with crashes and random commands.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # fn main() {
/// # let _ = leader;
/// let commands = ["+", "", "+++"].map(Into::into);
/// little_raft::testing::state_machine(Counter::default, &commands).unwrap();
/// # }
/// ```
///
/// # Errors
/// The first promise that it breaks.
pub fn state_machine<M: RawStateMachine<Response: Debug>>(
    new: impl Fn() -> M,
    commands: &[Bytes],
) -> Result<(), Broken> {
    let (mut one, mut other) = (new(), new());
    for (index, command) in commands.iter().enumerate() {
        check_codec::<M>(&new, &commands[..=index])?;
        let view = one.snapshot();
        let mut view = view.map_err(|error| broken(OWNED, format!("there was none: {error}")))?;
        let digest = one.digest();
        let said = apply(&mut one, index, command);
        let said_there = apply(&mut other, index, command);
        let found = || format!("one said {said}, and another {said_there}, to command {index}");
        ensure(said == said_there, DETERMINISTIC, found)?;
        let found = || format!("the digests differ after command {index}");
        ensure(one.digest() == other.digest(), DETERMINISTIC, found)?;
        // The view is written late, and by a replica that has another state.
        let mut restored = restore(&new, &mut view)?;
        let found = || format!("the digest of the state before command {index} is another");
        ensure(restored.digest() == digest, OWNED, found)?;
        let said_later = apply(&mut restored, index, command);
        let found = || format!("it said {said_later}, and before {said}, to command {index}");
        ensure(said_later == said, OWNED, found)?;
        let found = || format!("the digest after command {index} is another");
        ensure(restored.digest() == one.digest(), WHOLE, found)?;
        ensure(restored.wake_at() == one.wake_at(), WHOLE, || {
            format!("`wake_at` is another after command {index}")
        })?;
    }
    Ok(())
}

/// Applies a command, and what time alone changes after it.
fn apply<M: RawStateMachine<Response: Debug>>(
    machine: &mut M,
    at: usize,
    command: &Bytes,
) -> String {
    let context = Context::new(at as u64 + 1, from_unix_nanos((at as u64 + 1) * STEP));
    let response = (M::COMMAND_ENCODING.decode)(command).and_then(|it| machine.apply(it, &context));
    if machine.wake_at().is_some_and(|at| at <= context.time) {
        machine.wake(&context);
    }
    format!("{response:?}")
}

fn restore<M: RawStateMachine>(new: impl Fn() -> M, view: &mut M::Snapshot) -> Result<M, Broken> {
    let mut bytes = Vec::new();
    let written = view.write_to(&mut bytes);
    written.map_err(|error| broken(WHOLE, format!("it can't be written: {error}")))?;
    let mut restored = new();
    let read = restored.restore(&mut &bytes[..]);
    read.map_err(|error| broken(WHOLE, format!("it can't be read: {error}")))?;
    Ok(restored)
}

/// Checks the response to the last of these commands.
fn check_codec<M: RawStateMachine<Response: Debug>>(
    new: impl Fn() -> M,
    commands: &[Bytes],
) -> Result<(), Broken> {
    let (Some(codec), Some(last)) = (M::RESPONSE_ENCODING, commands.last()) else {
        return Ok(());
    };
    let context = Context::new(1, from_unix_nanos(STEP));
    let response = (M::COMMAND_ENCODING.decode)(last).and_then(|it| new().apply(it, &context));
    let response = response.map_err(|error| broken(CODEC, error))?;
    let said = format!("{response:?}");
    let kept = (codec.encode)(&response).and_then(|it| (codec.decode)(&it));
    let kept = kept.ok().map(|kept| format!("{kept:?}"));
    ensure(kept.as_ref() == Some(&said), CODEC, || {
        format!("it made {kept:?} of {said}")
    })
}
