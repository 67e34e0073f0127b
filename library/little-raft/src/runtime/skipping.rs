//! Handles poison entries at startup. A poison entry is an entry that the state machine has
//! previously failed to apply. See [`Agreement`] for the rules.
//!
//! The apply thread waits until the cluster has decided whether to skip the poison entry. The Raft
//! thread keeps running in the meantime, so that the decision can be committed. The decision has a
//! higher log index than the poison entry, so the apply thread cannot reach it by applying entries,
//! and reads it directly from storage instead.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use super::Runtime;
use crate::skip_notes::{SkipNote, SkipNotes};
use little_raft_engine::error::EntryId;
use little_raft_engine::error::{StopReason, StorageError};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{Agreement, Applier, EngineInput};

/// The interval at which the log and the skip notes are polled.
const INTERVAL: Duration = Duration::from_millis(20);
/// The number of election timeouts that a replica waits for a skip decision before it retries the
/// entry.
const RETRY_AFTER_TIMEOUTS: u32 = 10;
/// The number of election timeouts between warnings while a replica waits for a majority to agree.
const WARN_AFTER_TIMEOUTS: u32 = 25;

/// Determines which entries the applier must skip. Returns `false` if the replica stops first.
pub(super) fn prepare<M: RawStateMachine>(
    runtime: &Runtime<M>,
    applier: &mut Applier<M>,
    notes: &SkipNotes,
) -> Result<bool, StopReason> {
    for (entry, note) in notes.all().map_err(unusable)? {
        if entry.position.index <= applier.applied().index {
            notes.remove(entry, note).map_err(unusable)?;
        } else if note == SkipNote::Skipped {
            applier.skip(entry);
        } else {
            match wait(runtime, applier, notes, entry)? {
                Outcome::Skip => applier.skip(entry),
                Outcome::TryAgain => {}
                Outcome::Overtaken => {
                    notes.remove(entry, SkipNote::Failed).map_err(unusable)?;
                    applier.await_install();
                }
                Outcome::Stopped => return Ok(false),
            }
        }
    }
    Ok(true)
}

/// Writes a skip note that records a panic while applying `entry`, and returns the stop reason. An
/// operator can skip the entry only if this note exists.
pub(super) fn failed(notes: &SkipNotes, entry: EntryId, text: &str) -> StopReason {
    match notes.add_failed(entry) {
        Ok(()) => StopReason::Command {
            entry,
            text: text.into(),
        },
        Err(error) => {
            let text = format!("{text} (at entry {entry}; cannot record the failure: {error})");
            StopReason::Panic(text.into())
        }
    }
}

/// The result of waiting for a decision about one entry.
enum Outcome {
    /// The cluster has decided to skip the entry.
    Skip,
    /// The cluster has made no decision, and this replica has not agreed to skip the entry. The
    /// entry is applied again, because the binary may have been fixed.
    TryAgain,
    /// A snapshot has replaced the entry.
    Overtaken,
    /// The replica is stopping.
    Stopped,
}

fn wait<M: RawStateMachine>(
    runtime: &Runtime<M>,
    applier: &Applier<M>,
    notes: &SkipNotes,
    entry: EntryId,
) -> Result<Outcome, StopReason> {
    let mut agreement = Agreement::new(entry);
    let begun = Instant::now();
    let (mut propose_at, mut reminded) = (begun, begun);
    while !runtime.apply.is_closed() {
        let status = runtime.status.get();
        let election = status.timing.election;
        // Beyond the durable index, the storage may still hold entries that have been replaced.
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
            for old in [SkipNote::Failed, SkipNote::Agreed] {
                notes
                    .change(entry, old, SkipNote::Skipped)
                    .map_err(unusable)?;
            }
            return Ok(Outcome::Skip);
        } else if note != Some(SkipNote::Agreed) {
            let is_over = begun.elapsed() >= RETRY_AFTER_TIMEOUTS * election;
            // If an operator has just agreed to skip the entry, the `Failed` note has already been
            // renamed, so this attempt to remove it has no effect.
            if is_over
                && (note.is_none() || notes.remove(entry, SkipNote::Failed).map_err(unusable)?)
            {
                return Ok(Outcome::TryAgain);
            }
        } else if Instant::now() >= propose_at && status.leader.is_some() {
            // The proposal may be lost, so repeat it until it appears in the log.
            if let Some(command) = agreement.missing(status.id, &status.members) {
                runtime.inbox.push(EngineInput::Skip(command));
                propose_at = Instant::now() + election;
            }
        }
        if reminded.elapsed() >= WARN_AFTER_TIMEOUTS * election {
            reminded = Instant::now();
            runtime.observer.warn(reminder(entry));
        }
        thread::sleep(INTERVAL);
    }
    Ok(Outcome::Stopped)
}

/// Reads the log up to index `last`, and stops early at a decision to skip the poison entry.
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
        "applying is paused until a majority agrees to skip entry {entry}; if the other replicas \
         have applied that entry, replace this replica"
    )
}

fn unusable(error: io::Error) -> StopReason {
    let text = format!("cannot access `skips` in the data directory: {error}");
    StopReason::Storage(text.into())
}
