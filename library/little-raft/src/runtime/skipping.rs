//! The start of a replica whose state machine has failed at an entry before. [`crate::skip`] has the rules.
//!
//! The apply thread applies nothing until it knows what to do with that entry. The algorithm runs meanwhile, so the group can commit
//! its agreement. That stands behind the entry in the log, and is read from the storage.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use super::Runtime;
use crate::skip_notes::{Note, Notes};
use little_raft_engine::error::EntryId;
use little_raft_engine::error::{StopReason, StorageError};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{Agreement, Applier, EngineInput};

/// The time between two looks at the log and the notes.
const INTERVAL: Duration = Duration::from_millis(20);
/// A replica waits so many election timeouts for the news of a skip, before it tries the entry again.
const PATIENCE: u32 = 10;
/// A replica that has agreed says after so many election timeouts what it waits for, and again after as many.
const REMINDER: u32 = 25;

/// Tells the applier which entries it skips. Returns `false` if the replica stops before that is known.
pub(super) fn prepare<M: RawStateMachine>(
    runtime: &Runtime<M>,
    applier: &mut Applier<M>,
    notes: &Notes,
) -> Result<bool, StopReason> {
    for (entry, note) in notes.all().map_err(unusable)? {
        if entry.position.index <= applier.applied().index {
            notes.remove(entry, note).map_err(unusable)?;
        } else if note == Note::Skipped {
            applier.skip(entry);
        } else {
            match wait(runtime, applier, notes, entry)? {
                Outcome::Skip => applier.skip(entry),
                Outcome::TryAgain => {}
                Outcome::Overtaken => {
                    notes.remove(entry, Note::Failed).map_err(unusable)?;
                    applier.await_install();
                }
                Outcome::Stopped => return Ok(false),
            }
        }
    }
    Ok(true)
}

/// Returns the reason to stop after a panic at `entry`. An operator can skip the entry only if it is noted.
pub(super) fn failed(notes: &Notes, entry: EntryId, text: &str) -> StopReason {
    match notes.add_failed(entry) {
        Ok(()) => StopReason::Command {
            entry,
            text: text.into(),
        },
        Err(error) => {
            let text = format!("{text} (at entry {entry}, and that could not be noted: {error})");
            StopReason::Panic(text.into())
        }
    }
}

/// The end of the wait for one entry.
enum Outcome {
    /// The group skips the entry.
    Skip,
    /// No skip is known, and this replica has not agreed to one. The program may have been corrected.
    TryAgain,
    /// A snapshot takes the place of the entry.
    Overtaken,
    /// The replica stops.
    Stopped,
}

fn wait<M: RawStateMachine>(
    runtime: &Runtime<M>,
    applier: &Applier<M>,
    notes: &Notes,
    entry: EntryId,
) -> Result<Outcome, StopReason> {
    let mut agreement = Agreement::new(entry);
    let begun = Instant::now();
    let (mut propose_at, mut reminded) = (begun, begun);
    while !runtime.apply.is_closed() {
        let status = runtime.status.get();
        let election = status.timing.election;
        // The storage may still have other entries at indexes that are not durable.
        match read(
            applier,
            &mut agreement,
            status.committed.min(status.durable),
        ) {
            Err(StorageError::Compacted(_)) => return Ok(Outcome::Overtaken),
            read => read?,
        }
        let note = notes.of(entry).map_err(unusable)?;
        if agreement.is_decided {
            for old in [Note::Failed, Note::Agreed] {
                notes.change(entry, old, Note::Skipped).map_err(unusable)?;
            }
            return Ok(Outcome::Skip);
        } else if note != Some(Note::Agreed) {
            let is_over = begun.elapsed() >= PATIENCE * election;
            // An operator may agree just now. Then the note has another name, and stays.
            if is_over && (note.is_none() || notes.remove(entry, Note::Failed).map_err(unusable)?) {
                return Ok(Outcome::TryAgain);
            }
        } else if Instant::now() >= propose_at && status.leader.is_some() {
            // A proposal may be lost, so it is repeated until the log has it.
            if let Some(command) = agreement.missing(status.id, &status.members) {
                runtime.inbox.push(EngineInput::Skip(command));
                propose_at = Instant::now() + election;
            }
        }
        if reminded.elapsed() >= REMINDER * election {
            reminded = Instant::now();
            runtime.observer.warn(reminder(entry));
        }
        thread::sleep(INTERVAL);
    }
    Ok(Outcome::Stopped)
}

/// Reads the log up to `last`, or up to the decision.
fn read<M: RawStateMachine>(
    applier: &Applier<M>,
    agreement: &mut Agreement,
    last: u64,
) -> Result<(), StorageError> {
    while agreement.next <= last && !agreement.is_decided {
        let entries = applier.stored(agreement.next, last)?;
        entries.iter().for_each(|entry| agreement.read(entry));
    }
    Ok(())
}

fn reminder(entry: EntryId) -> String {
    format!(
        "this replica applies nothing until a majority has agreed to skip entry {entry}; if the others have applied that entry, \
         replace this replica"
    )
}

fn unusable(error: io::Error) -> StopReason {
    let text = format!("the folder `skips` in its data directory can't be used: {error}");
    StopReason::Storage(text.into())
}
