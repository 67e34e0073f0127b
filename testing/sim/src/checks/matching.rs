//! Checks log matching: two entries with the same index and term are equal, and so are all
//! preceding entries (Raft §5.3).

use std::collections::BTreeMap;

use bytes::BytesMut;
use littleraft::raw::LogId;
use littleraft::status::State;
use littleraft_core::{Codec, Entry, Write};
use littleraft_testing::internal::random::hash;

use super::Step;
use super::image::LogImage;
use crate::report::{Violation, ensure};

/// The properties that must be equal for all entries at the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct WrittenEntry {
    fingerprint: u64,
    previous_term: u64,
}

#[derive(Debug, Default)]
pub(super) struct Matching {
    /// The entry at each position that was ever written.
    entries: BTreeMap<LogId, WrittenEntry>,
    /// The timestamp of each entry.
    times: BTreeMap<LogId, u64>,
    /// A scratch buffer.
    bytes: BytesMut,
}

impl Matching {
    /// Checks the entries of a write. `log` is the log before the write.
    pub(super) fn check_write(
        &mut self,
        step: &Step<'_>,
        log: &LogImage,
        write: &Write,
    ) -> Result<(), Violation> {
        let Some(first) = write.entries.first() else {
            return Ok(());
        };
        let previous_index = first.position.index - 1;
        let previous_term = match &write.base {
            Some(base) if base.position.index == previous_index => Some(base.position.term),
            _ => log.term_at(previous_index),
        };
        let Some(mut previous_term) = previous_term else {
            return Err(Violation {
                invariant: "log matching",
                description: format!("{} wrote entries after a gap in its log", step.id),
            });
        };
        self.check_times(step, LogId::new(previous_index, previous_term), write)?;
        for entry in write.entries.iter() {
            let seen = WrittenEntry { fingerprint: self.fingerprint(entry), previous_term };
            let known = *self.entries.entry(entry.position).or_insert(seen);
            ensure(known == seen, "log matching", || {
                let position = entry.position;
                format!("{position} or its predecessor differs between two logs")
            })?;
            previous_term = entry.position.term;
        }
        Ok(())
    }

    /// Returns the latest timestamp of any entry in any log.
    pub(super) fn newest_time(&self) -> u64 {
        self.times.values().copied().max().unwrap_or(0)
    }

    /// Checks that timestamps in a leader's log never decrease, even if its wall clock goes
    /// backward. The first entry after a snapshot is exempt, because the timestamps of compacted
    /// entries are unknown.
    fn check_times(
        &mut self,
        step: &Step<'_>,
        before: LogId,
        write: &Write,
    ) -> Result<(), Violation> {
        let entries = write.entries.iter();
        let new = entries.clone().map(|entry| (entry.position, entry.time));
        let is_known = before.index > step.raft.base().index;
        let before = self.times.get(&before).copied().filter(|_| is_known);
        self.times.extend(new);
        let times = before.into_iter().chain(entries.map(|entry| entry.time));
        let is_leader = step.raft.state() == State::Leader;
        ensure(!is_leader || times.is_sorted(), "times", || {
            let id = step.id;
            let index = write.entries[0].position.index;
            format!("timestamps decrease in the entries of {id} starting at {index}")
        })
    }

    fn fingerprint(&mut self, entry: &Entry) -> u64 {
        self.bytes.clear();
        entry.encode(&mut self.bytes);
        hash(0, &self.bytes)
    }
}

/// Checks that the core's in-memory terms match the entries that it has written.
pub(super) fn check_terms(step: &Step<'_>, log: &LogImage) -> Result<(), Violation> {
    let raft = step.raft;
    let last = log.last();
    let first = raft.base().index.max(log.base.position.index);
    let mismatch = (first..=last.index).find(|&index| log.term_at(index) != raft.term_at(index));
    ensure(mismatch.is_none() && raft.last() == last, "log matches disk", || {
        let id = step.id;
        format!("{id}: the in-memory term at {mismatch:?} differs from the term that was written")
    })
}
