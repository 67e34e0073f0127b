use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::log::Log;
use crate::random::Random;
use crate::{
    ClusterTime, Codec, Entry, EntryKind, Index, LogId, Membership, Restored, SnapshotMeta, WriteId,
};

fn entry(index: u64, term: u64, bytes: usize) -> Entry {
    Entry {
        position: LogId::new(index, term),
        proposal: 0,
        kind: EntryKind::Command,
        time: 0,
        checksum: 0,
        payload: Bytes::from(vec![0; bytes]),
    }
}

fn base_at(index: u64, term: u64) -> SnapshotMeta {
    SnapshotMeta { position: LogId::new(index, term), ..SnapshotMeta::default() }
}

fn empty() -> Log {
    Log::new(Restored::default())
}

fn log_with(terms: &[u64]) -> Log {
    let mut log = empty();
    for (offset, &term) in terms.iter().enumerate() {
        log.append(entry(offset as u64 + 1, term, 0));
    }
    log
}

/// A simple reference implementation of the log. Every entry has a unique id, and each write
/// records the ids of its entries.
#[derive(Default)]
struct Model {
    base: LogId,
    entries: Vec<(u64, Entry)>,
    last_id: u64,
    writes: Vec<(u64, Vec<u64>)>,
    taken: Vec<u64>,
    durable: Vec<u64>,
}

impl Model {
    fn last(&self) -> LogId {
        let last = self.entries.last().map(|(_, entry)| entry.position);
        last.unwrap_or(self.base)
    }

    fn at(&self, index: u64) -> Option<LogId> {
        let positions = self.entries.iter().map(|(_, entry)| entry.position);
        let mut positions = positions.chain([self.base]);
        positions.find(|position| position.index == index)
    }

    fn durable(&self) -> u64 {
        let is_durable = |(id, _): &&(u64, Entry)| self.durable.contains(id);
        self.base.index + self.entries.iter().take_while(is_durable).count() as u64
    }

    fn find_conflict_by_term(&self, limit: LogId) -> LogId {
        (self.base.index..=limit.index)
            .rev()
            .filter_map(|index| self.at(index))
            .find(|position| position.term <= limit.term)
            .unwrap_or(self.base)
    }

    fn append(&mut self, entry: Entry) {
        self.last_id += 1;
        self.entries.push((self.last_id, entry));
    }

    fn truncate(&mut self, index: u64) {
        self.entries.retain(|(_, entry)| entry.position.index < index);
    }

    fn begin_after(&mut self, base: LogId) {
        if self.at(base.index) != Some(base) {
            self.entries.clear();
        }
        self.entries.retain(|(_, entry)| entry.position.index > base.index);
        self.base = base;
    }

    fn take_unwritten(&mut self, write_id: u64) -> Vec<Entry> {
        let is_new = |(id, _): &&(u64, Entry)| !self.taken.contains(id);
        let new: Vec<(u64, Entry)> = self.entries.iter().filter(is_new).cloned().collect();
        let ids: Vec<u64> = new.iter().map(|(id, _)| *id).collect();
        self.taken.extend(&ids);
        self.writes.push((write_id, ids));
        new.into_iter().map(|(_, entry)| entry).collect()
    }

    fn record_synced(&mut self, write_id: u64) {
        for (write, ids) in &self.writes {
            if *write <= write_id {
                self.durable.extend(ids);
            }
        }
        self.writes.retain(|(write, _)| *write > write_id);
    }

    fn entries(&self, first: u64, last: u64, max_bytes: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let mut expected = Vec::new();
        for (_, entry) in &self.entries {
            let index = entry.position.index;
            if index < first || index > last {
                continue;
            }
            bytes += entry.bytes();
            if index != first && bytes > max_bytes {
                break;
            }
            expected.push(entry.clone());
        }
        expected
    }
}

/// A log and its reference model, which receive the same operations.
struct Pair {
    log: Log,
    model: Model,
    random: Random,
    last_write: u64,
}

impl Pair {
    /// Returns a random number in `least..=most`.
    fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.random.below(most + 1 - least)
    }

    fn act(&mut self) {
        let base = self.model.base;
        let last = self.model.last();
        match self.random.below(10) {
            0..3 => {
                let term = last.term.max(1) + self.random.below(8) / 7;
                let entry = entry(last.index + 1, term, self.random.below(40) as usize);
                self.log.append(entry.clone());
                self.model.append(entry);
            }
            3 => {
                let term = last.term.max(1);
                let end = last.index + self.random.below(4);
                let chunk = (last.index + 1..=end).map(|index| entry(index, term, 9));
                let chunk: Vec<Entry> = chunk.collect();
                chunk.iter().for_each(|entry| self.model.append(entry.clone()));
                self.log.append_all(chunk.into());
            }
            4 if last.index > base.index => {
                let index = self.between(base.index + 1, last.index);
                self.log.truncate(Index(index));
                self.model.truncate(index);
            }
            5 => {
                let index = self.between(base.index, last.index + 2);
                let term = self.model.at(index).map_or(last.term, |at| at.term);
                let term = term + self.random.below(4) / 3;
                self.log.begin_after(&base_at(index, term));
                self.model.begin_after(LogId::new(index, term));
            }
            6 | 7 if self.log.has_unwritten() => {
                self.last_write += 1;
                let written = self.log.take_unwritten(WriteId(self.last_write));
                assert_eq!(*written, self.model.take_unwritten(self.last_write));
            }
            8 => {
                let write_id = self.random.below(self.last_write + 1);
                self.log.record_synced(WriteId(write_id));
                self.model.record_synced(write_id);
            }
            _ => {
                let bytes = self.random.below(400);
                let commit_index = self.random.below(last.index + 1);
                self.log.shrink_cache(bytes as usize, Index(commit_index));
            }
        }
    }

    fn compare(&mut self) {
        let base = self.model.base;
        let last = self.model.last();
        assert_eq!(self.log.base(), base);
        assert_eq!(self.log.last(), last);
        assert_eq!(self.log.durable_index().0, self.model.durable(), "durable");
        for index in 0..last.index + 2 {
            let term = self.model.at(index).map(LogId::term);
            assert_eq!(self.log.term_at(Index(index)), term, "term at {index}");
        }
        for index in base.index..last.index + 3 {
            let limit = LogId::new(index, self.random.below(last.term + 2));
            assert_eq!(
                self.log.find_conflict_by_term(limit),
                self.model.find_conflict_by_term(limit),
                "{limit}"
            );
        }
        self.compare_cached(base.index + 1, last.index);
    }

    fn compare_cached(&mut self, begin: u64, end: u64) {
        assert!(
            self.log.cached_from().0 <= self.log.durable_index().0 + 1,
            "entries that are not durable must be cached"
        );
        let first = self.between(begin, end + 1);
        let last = self.between(begin, end + 1);
        let max_bytes = self.random.below(300) as usize;
        let cached = self.log.cached(Index(first), max_bytes);
        assert_eq!(cached.is_some(), first >= self.log.cached_from().0);
        if let Some(cached) = cached {
            let expected = self.model.entries(first, end, max_bytes);
            assert_eq!(*cached, expected, "entries from {first}, limited to {max_bytes} bytes");
        }
        let from = first.max(self.log.cached_from().0);
        let entries = self.model.entries(from, last, usize::MAX);
        let bytes: usize = entries.iter().map(Entry::bytes).sum();
        assert_eq!(self.log.cached_bytes(Index(from), Index(last)), bytes);
    }
}

#[test]
fn log_matches_reference_model() {
    for seed in 0..300 {
        let mut pair =
            Pair { log: empty(), model: Model::default(), random: Random(seed), last_write: 0 };
        for _ in 0..120 {
            pair.act();
            pair.compare();
        }
    }
}

#[test]
fn sync_of_overwritten_entries_is_ignored() {
    let mut log = log_with(&[1, 1, 1]);
    log.take_unwritten(WriteId(1));
    log.truncate(Index(2));
    log.append(entry(2, 2, 0));
    log.take_unwritten(WriteId(2));
    log.record_synced(WriteId(1));
    assert_eq!(log.durable_index().0, 1, "entries 2 and 3 of the first write were removed");
    log.record_synced(WriteId(2));
    assert_eq!(log.durable_index().0, 2);
}

#[test]
fn conflicting_snapshot_invalidates_pending_writes() {
    let mut log = log_with(&[1, 1, 1, 1]);
    log.take_unwritten(WriteId(1));
    log.begin_after(&base_at(2, 3));
    assert_eq!(log.last(), LogId::new(2, 3));
    log.append(entry(3, 3, 0));
    log.record_synced(WriteId(1));
    assert_eq!(log.durable_index().0, 2, "the write contained a different entry 3");
}

#[test]
fn conflict_search_skips_entire_terms() {
    let log = log_with(&[1, 1, 1, 4, 4, 5, 5, 6, 6, 6]);
    let rows = [
        ("there", LogId::new(10, 6), LogId::new(10, 6)),
        ("beyond the end", LogId::new(12, 7), LogId::new(10, 6)),
        ("an earlier term", LogId::new(10, 5), LogId::new(7, 5)),
        ("between terms", LogId::new(9, 3), LogId::new(3, 1)),
        ("within a term", LogId::new(5, 4), LogId::new(5, 4)),
        ("before the first entry", LogId::new(9, 0), LogId::new(0, 0)),
    ];
    for (row, limit, expected) in rows {
        assert_eq!(log.find_conflict_by_term(limit), expected, "{row}");
    }
}

#[test]
fn cache_respects_size_limit_but_returns_one_entry() {
    let mut log = empty();
    (1..=4).for_each(|index| log.append(entry(index, 1, 100)));
    let one = entry(1, 1, 100).bytes();
    let mut count =
        |first, max_bytes| log.cached(Index(first), max_bytes).map(|entries| entries.len());
    assert_eq!(count(1, 0), Some(1), "one entry is returned regardless of its size");
    assert_eq!(count(1, 3 * one - 1), Some(2));
    assert_eq!(count(1, 3 * one), Some(3));
    assert_eq!(count(5, usize::MAX), Some(0), "no entry after the end");
    assert_eq!(count(0, usize::MAX), None, "no entry before the cache");
}

#[test]
#[should_panic(expected = "is covered by the snapshot")]
fn truncating_below_the_snapshot_panics() {
    let mut log = log_with(&[1, 1, 1]);
    log.begin_after(&base_at(2, 1));
    log.truncate(Index(2));
}

#[test]
#[should_panic(expected = "3 does not follow 1@1")]
fn appending_with_a_gap_panics() {
    log_with(&[1]).append(entry(3, 1, 0));
}

/// Entry timestamps must not decrease, even if a new leader's clock is behind and the earlier
/// entries have been evicted from the cache.
#[test]
fn latest_timestamp_survives_eviction() {
    let mut log = empty();
    let time = 7;
    log.append(Entry { time, ..entry(1, 1, 0) });
    log.take_unwritten(WriteId(1));
    log.record_synced(WriteId(1));
    log.shrink_cache(0, Index(1));
    assert_eq!((log.cached_from().0, log.next_time(ClusterTime::ZERO)), (2, 7));
    log.begin_after(&base_at(1, 1));
    assert_eq!(log.next_time(ClusterTime::ZERO), 7);
}

#[test]
fn snapshot_metadata_keeps_recent_terms_across_compactions() {
    let terms: Vec<u64> = (0..60).map(|offset| 1 + offset / 2).collect();
    let mut log = log_with(&terms);
    let mut applied = SnapshotMeta::default();
    for index in 1..=60 {
        applied.advance_to(log.position_at(Index(index)));
        assert_eq!(log.base_at(Index(index)), applied);
        if index % 7 == 0 {
            log.begin_after(&applied);
        }
    }
    assert_eq!(applied.terms.len(), SnapshotMeta::TERMS_MAX);
    assert_eq!(applied.position_at(Index(60)), Some(LogId::new(60, 30)));
    assert_eq!(applied.position_at(Index(29)), Some(LogId::new(29, 15)));
    assert_eq!(applied.position_at(Index(28)), None, "the term is no longer recorded");
    assert_eq!(applied.position_at(Index(61)), None, "the entry is after the snapshot");
}

/// A completed sync implies that all earlier writes are durable. If the completion of an earlier
/// sync is reported afterward, that report has no effect.
#[test]
fn syncs_can_be_reported_in_any_order() {
    let mut log = log_with(&[1]);
    log.take_unwritten(WriteId(1));
    log.append(entry(2, 1, 0));
    log.take_unwritten(WriteId(2));
    log.append(entry(3, 1, 0));
    log.take_unwritten(WriteId(3));
    for (write, durable) in [(2, 2), (1, 2), (3, 3), (2, 3)] {
        log.record_synced(WriteId(write));
        assert_eq!(log.durable_index().0, durable, "after write {write}");
    }
}

#[test]
fn truncation_reverts_several_memberships() {
    let version = |version| Membership { version, ..Membership::default() };
    let mut log = log_with(&[1]);
    for index in [2, 3] {
        log.append(Entry {
            kind: EntryKind::Membership,
            payload: version(index).to_bytes(),
            ..entry(index, 1, 0)
        });
    }
    assert_eq!(log.membership_at(Index::MAX), &version(3));
    log.truncate(Index(2));
    assert_eq!(log.membership_at(Index::MAX), &version(0));
}
