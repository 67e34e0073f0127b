//! Completes and validates the state that a storage has restored. Without these checks, a storage
//! that omits a field would later cause a panic or a log reset.

use littleraft_core::{Entry, EntryKind, LogId, Restored};

use crate::error::{StartError, StorageError};
use crate::storage::Opened;

/// Fills in the derivable fields: if the tail is the whole log, its terms and membership entries.
pub(crate) fn complete(opened: &mut Opened) {
    let restored = &mut opened.restored;
    let base = &restored.base;
    let begin = base.position.index + 1;
    if restored.last == 0 {
        let newest = restored.tail.last().map(|entry| entry.position.index);
        restored.last = newest.unwrap_or(base.position.index);
    }
    if restored.tail.first().map(|entry| entry.position.index) != Some(begin) {
        return;
    }
    if restored.terms.is_empty() {
        let positions = restored.tail.iter().map(|entry| entry.position);
        restored.terms = positions.collect();
        restored.terms.dedup_by_key(|position| position.term);
    }
    if restored.memberships.is_empty() {
        restored.memberships = memberships(&restored.tail).cloned().collect();
    }
}

/// Checks that the fields are consistent.
///
/// # Errors
///
/// Returns an error that names an inconsistent field.
pub(crate) fn check(opened: &Opened) -> Result<(), StartError> {
    let (identity, restored) = (&opened.identity, &opened.restored);
    let (hard_state, base) = (restored.hard_state, &restored.base);
    let (begin, last) = (base.position, restored.last);
    let newest_term = restored.terms.last().map_or(begin.term, |first| first.term);
    let rules = [
        (
            "identity.directory_id",
            identity.directory_id != 0,
            "is zero, but must keep its value from the first startup",
        ),
        (
            "restored.base.membership",
            identity.cluster == 0 && begin.index == 0 || !base.membership.members.is_empty(),
            "has no members, but must be stored even at index 0",
        ),
        (
            "restored.last",
            last >= begin.index,
            "is before the start of the log",
        ),
        (
            "restored.terms",
            are_terms_sound(restored),
            "must list the first entry of each term, from the start of the log",
        ),
        (
            "restored.tail",
            is_tail_sound(restored),
            "must contain the newest entries, without gaps and up to `last`",
        ),
        (
            "restored.memberships",
            are_memberships_sound(restored),
            "must contain all membership entries in the log, in order",
        ),
        (
            "restored.hard_state.term",
            hard_state.term >= newest_term,
            "is lower than the term of the last entry",
        ),
        (
            "restored.hard_state.committed",
            hard_state.committed <= last,
            "is after the end of the log",
        ),
    ];
    match rules.into_iter().find(|(_, holds, _)| !holds) {
        Some((part, _, problem)) => Err(StartError::Storage(StorageError::fatal(format!(
            "the storage is inconsistent: `{part}` {problem}; fix `Storage::open`"
        )))),
        None => Ok(()),
    }
}

fn memberships(entries: &[Entry]) -> impl Iterator<Item = &Entry> {
    entries
        .iter()
        .filter(|entry| entry.kind == EntryKind::Membership)
}

fn are_terms_sound(restored: &Restored) -> bool {
    let (begin, terms) = (restored.base.position, &restored.terms);
    let Some((first, newest)) = terms.first().zip(terms.last()) else {
        return restored.last == begin.index;
    };
    let rises = |pair: &[LogId]| pair[0].index < pair[1].index && pair[0].term < pair[1].term;
    let begins = first.index == begin.index + 1 && first.term >= begin.term.max(1);
    begins && newest.index <= restored.last && terms.windows(2).all(rises)
}

fn is_tail_sound(restored: &Restored) -> bool {
    let backwards = (0..=restored.last).rev();
    let mut positions = restored.tail.iter().rev().map(|entry| entry.position);
    let mut indices = backwards.take_while(|index| *index > restored.base.position.index);
    positions
        .all(|at| indices.next() == Some(at.index) && restored.term_at(at.index) == Some(at.term))
}

fn are_memberships_sound(restored: &Restored) -> bool {
    let known = &restored.memberships;
    let mut before = restored.base.position.index;
    let is_next = |entry: &Entry| {
        let index = entry.position.index;
        let is_above = std::mem::replace(&mut before, index) < index;
        is_above && index <= restored.last && entry.membership().is_some()
    };
    let in_tail = memberships(&restored.tail);
    known.iter().all(is_next) && in_tail.into_iter().all(|entry| known.contains(entry))
}
