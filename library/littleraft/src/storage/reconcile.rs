//! Reconciles the log, the snapshots and the state machine at startup.

use std::io;
use std::sync::Arc;

use littleraft_core::{Entry, LogId, Membership, Restored, SnapshotMeta};

use super::Storage;
use crate::error::{FatalCause, StartError, StorageError};
use crate::state_machine::raw::{Kind, RawStateMachine};
use crate::state_machine::replicated::snapshot_format;
use crate::state_machine::session::table::{Sessions, library_state};

/// Restores `machine` to the newest stored state, and aligns the log with that state. Returns its
/// position and its sessions.
///
/// A crash can occur after a received snapshot has become durable but before the log has been
/// reset. In that case, the snapshot (or a durable state machine restored from it) is ahead of the
/// log or conflicts with the log, so this function resets the log.
///
/// # Errors
///
/// Fails if the snapshot that the log continues from is missing or corrupt, if the state machine
/// cannot be restored, or if the state machine has applied entries that the log has lost.
pub(crate) fn reconcile<M: RawStateMachine>(
    machine: &mut M,
    storage: &mut Storage,
) -> Result<(SnapshotMeta, Sessions), StartError> {
    let restored = &storage.restored;
    if M::Kind::IS_WITNESS {
        return Ok((restored.base.clone(), Sessions::default()));
    }
    let (own, own_sessions) = persisted_meta(machine, &restored.base)?;
    if M::Kind::last_persisted(machine).is_some()
        && let Some(lost) =
            storage.files.skipped.iter().find(|lost| lost.index > own.position.index)
    {
        return Err(unrepeatable_restore(*lost).into());
    }
    let (mut at, sessions) = if let Some(base) = needed_snapshot(&own, storage) {
        (base.clone(), restore_snapshot(machine, base, storage)?)
    } else if has_unreplicated_data(machine)? && !is_from_log(machine, restored) {
        return Err(FatalCause::ExistingState.into());
    } else {
        (own, own_sessions)
    };
    if at.position.index < restored.base.position.index {
        let stored = storage.snapshot.as_ref().map(|snapshot| snapshot.position);
        let log_start = restored.base.position;
        let state_end = at.position.max(stored.unwrap_or_default());
        let corruption = storage
            .files
            .verify(log_start)
            .map_or_else(|error| error.to_string(), |()| "it was not restored".into());
        return Err(FatalCause::UnusableState(Arc::from(format!(
            "the log begins after {log_start}, but the newest state is from {state_end}: a \
             snapshot is missing or corrupt ({corruption})"
        )))
        .into());
    }
    check_same_cluster(&at, storage)?;
    if at.position == restored.base.position {
        // A restored state may have received these only during the bootstrap.
        at.membership.min_release = restored.base.membership.min_release;
        at.membership.state_machine_version = restored.base.membership.state_machine_version;
    }
    let is_in_log = restored.term_at(at.position.index) == Some(at.position.term);
    if !is_in_log {
        check_no_entries_lost(&at, storage)?;
    }
    let last = if is_in_log { restored.last } else { at.position.index };
    let applied = stored_index(machine, last)?.max(at.position.index);
    if !is_in_log {
        storage.reset_log(&at)?;
    }
    storage.files.remove_skipped()?;
    let hard_state = &mut storage.restored.hard_state;
    hard_state.commit_index = hard_state.commit_index.max(applied);
    Ok((at, sessions))
}

/// Returns whether a durable state machine has data, although it has never been committed.
///
/// # Errors
///
/// Fails if the state machine fails.
pub(crate) fn has_unreplicated_data<M: RawStateMachine>(machine: &M) -> Result<bool, StartError> {
    if M::Kind::last_persisted(machine).is_some_and(|(position, _)| position.index > 0) {
        return Ok(false);
    }
    let is_empty = M::Kind::is_empty(machine).map_err(FatalCause::restore)?;
    Ok(!is_empty || M::Kind::applied_index(machine) > Some(0))
}

/// Returns whether the log explains data that was never committed: a crash has followed either a
/// command that the state machine stores by itself, or the restore of the initial state.
fn is_from_log<M: RawStateMachine>(machine: &M, log: &Restored) -> bool {
    M::Kind::applied_index(machine) > Some(0)
        || log.memberships.first().and_then(Entry::initial_state).is_some()
}

/// Returns the index up to which the state machine has stored commands by itself.
///
/// Commands up to that index are not applied again, so an index from another log would drop them.
fn stored_index<M: RawStateMachine>(machine: &M, last: u64) -> Result<u64, StartError> {
    match M::Kind::applied_index(machine).unwrap_or(0) {
        index if index <= last => Ok(index),
        _ if last == 0 => Err(FatalCause::ExistingState.into()),
        index => {
            let text = format!(
                "`applied_index` returns {index}, but the log ends at {last}; a state that was \
                 restored from a backup must reset it to zero"
            );
            Err(FatalCause::restore(text).into())
        }
    }
}

/// Checks that the state at `at` belongs to the same cluster as the log.
fn check_same_cluster(at: &SnapshotMeta, storage: &Storage) -> Result<(), StartError> {
    // After a quorum-loss recovery, the log has more than one cluster id.
    let log = &storage.restored;
    let cluster = at.membership.cluster;
    let mut memberships = log.memberships.iter().filter_map(Entry::membership);
    let is_same = cluster == storage.identity.cluster
        || cluster == log.base.membership.cluster
        || memberships.any(|membership| membership.cluster == cluster)
        || storage.snapshot.as_ref() == Some(at);
    if !is_same {
        return Err(FatalCause::ForeignState.into());
    }
    Ok(())
}

/// Checks that the log has not lost entries. Called when the log does not contain `at`, the last
/// applied entry.
///
/// A replica applies an entry only after syncing it to its own log, so this situation is valid only
/// if the state came from a snapshot. Otherwise, the log has lost that entry, and possibly later
/// entries and a vote as well, so the replica must not vote.
fn check_no_entries_lost(at: &SnapshotMeta, storage: &Storage) -> Result<(), StorageError> {
    let log = &storage.restored;
    let newest_snapshot = storage.snapshot.as_ref();
    let from_snapshot =
        newest_snapshot.is_some_and(|snapshot| snapshot.position.index >= at.position.index);
    if from_snapshot {
        return Ok(());
    }
    let text = format!(
        "the log has lost entries: the state machine has applied {}, which is not in the log (last \
         index: {}), so its state may be the newest copy",
        at.position, log.last
    );
    Err(StorageError::Corrupt(text.into()))
}

/// Returns the position and sessions that a durable state machine has persisted.
///
/// # Errors
///
/// Fails if its library state is corrupt, or from a newer release.
pub fn persisted_meta<M: RawStateMachine>(
    machine: &M,
    log: &SnapshotMeta,
) -> Result<(SnapshotMeta, Sessions), StartError> {
    let initial = SnapshotMeta { membership: log.membership.clone(), ..SnapshotMeta::default() };
    match M::Kind::last_persisted(machine) {
        Some((position, library)) if position.index > 0 => {
            let unknown = |error| FatalCause::unknown_format("library state", position, error);
            let contents = library.read().map_err(unknown)?;
            let (base, sessions) = contents.ok_or_else(|| {
                let text = "the state machine has no valid library state: checksum mismatch";
                FatalCause::UnusableState(text.into())
            })?;
            if base.position != position {
                let text = format!(
                    "`last_persisted` returns the position {position} with the library state of \
                     {}; a state machine that stores each command by itself must implement \
                     `applied_index`",
                    base.position
                );
                return Err(FatalCause::restore(text).into());
            }
            Ok((base, sessions))
        }
        _ => Ok((initial, Sessions::default())),
    }
}

/// Returns the newest intact snapshot, if it must replace the state machine's `own` state.
///
/// Replaying the log instead is not safe even if it reaches the snapshot, because a durable state
/// machine may already have stored the snapshot's contents without committing its position.
fn needed_snapshot<'a>(own: &SnapshotMeta, storage: &'a Storage) -> Option<&'a SnapshotMeta> {
    // A snapshot that ends before the start of the log cannot be used, so keep the state unchanged.
    let index_min = storage.restored.base.position.index.max(own.position.index + 1);
    storage.snapshot.as_ref().filter(|newest| newest.position.index >= index_min)
}

fn restore_snapshot<M: RawStateMachine>(
    machine: &mut M,
    base: &SnapshotMeta,
    storage: &Storage,
) -> Result<Sessions, StartError> {
    let stream = storage.files.open(base.position)?;
    let sessions = snapshot_format::restore(machine, stream).map_err(|error| {
        // The snapshot refers to staged data that no longer exists.
        if error.kind() == io::ErrorKind::NotFound && M::Kind::stager(machine).is_some() {
            unrepeatable_restore(base.position)
        } else {
            FatalCause::restore(error)
        }
    })?;
    M::Kind::commit(machine, base.position, &library_state(base, &sessions))
        .map_err(FatalCause::restore)?;
    Ok(sessions)
}

fn unrepeatable_restore(snapshot: LogId) -> FatalCause {
    let text = format!(
        "the snapshot at {snapshot} is missing or corrupt, and the state may already contain its \
         data"
    );
    FatalCause::UnusableState(text.into())
}

/// Returns the membership in effect at the end of the log.
pub fn newest_membership(log: &Restored) -> Membership {
    let newest = log.memberships.last().and_then(Entry::membership);
    newest.unwrap_or_else(|| log.base.membership.clone())
}
