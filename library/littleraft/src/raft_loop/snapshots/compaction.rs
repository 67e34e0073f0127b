//! The log compaction policy: retains the entries that the state machine needs, and a tail for
//! lagging followers.

use std::collections::VecDeque;

use littleraft_core::{Entry, Restored};

use crate::config::Retention;

/// The minimum number of entries or bytes per compaction, unless the retained tail is smaller.
const STEP_ENTRIES: u64 = 1_000;
const STEP_BYTES: u64 = 4 << 20;

/// The position of a follower that is catching up.
#[derive(Clone, Copy)]
pub(crate) struct CatchUpPosition {
    /// The index after which the follower needs entries.
    pub index: u64,
    /// The number of bytes of the latest snapshot that the follower has stored.
    pub snapshot_bytes: u64,
}

/// Decides how far to compact the log.
pub(crate) struct Compaction {
    config: Retention,
    /// The indices of the two newest snapshots.
    saved: VecDeque<u64>,
    /// The index up to which the log has been compacted.
    compacted: u64,
    /// The index up to which the log could be compacted, ignoring followers.
    compactable: u64,
    /// The total size of all applied entries.
    bytes: u64,
    /// Periodic samples of the applied index and `bytes`, both in increasing order.
    samples: VecDeque<Sample>,
    next_sample: u64,
    /// The free space on the log's disk, if known.
    pub free_bytes: Option<u64>,
}

/// The total size of the applied entries up to an index.
#[derive(Debug)]
struct Sample {
    index: u64,
    bytes: u64,
}

impl Compaction {
    /// Creates the policy for the `restored` log. `applied` is the state machine's last applied
    /// index, and `saved` lists the indices of the stored snapshots, oldest first.
    pub(crate) fn new(
        config: Retention,
        restored: &Restored,
        applied: u64,
        saved: impl IntoIterator<Item = u64>,
    ) -> Self {
        let base = restored.base.position.index;
        let mut compaction = Self {
            config,
            saved: saved.into_iter().collect(),
            compacted: base,
            compactable: base,
            bytes: 0,
            samples: VecDeque::new(),
            next_sample: 0,
            free_bytes: None,
        };
        compaction.next_sample = compaction.step_bytes();
        // Only the newest entries were read at startup, so use their average size as an estimate
        // for all entries.
        let newest: usize = restored.tail.iter().map(Entry::bytes).sum();
        let average = newest / restored.tail.len().max(1);
        for index in base + 1..=applied {
            compaction.record_applied(index, average);
        }
        compaction
    }

    pub(crate) fn compactable(&self) -> u64 {
        self.compactable
    }

    /// Records that `bytes` of entries were applied, up to `index`.
    pub(crate) fn record_applied(&mut self, index: u64, bytes: usize) {
        self.bytes += bytes as u64;
        if self.bytes >= self.next_sample {
            self.samples.push_back(Sample { index, bytes: self.bytes });
            self.next_sample = self.bytes + self.step_bytes();
        }
    }

    /// Records the durable index of a durable state machine. The state machine no longer needs the
    /// entries up to that index.
    pub(crate) fn record_durable(&mut self, index: u64) {
        self.compactable = self.compactable.max(self.tail_start(index).min(index));
    }

    /// Returns the index after which the retained tail of the log starts.
    fn tail_start(&self, applied: u64) -> u64 {
        let start = applied.saturating_sub(self.config.tail_entries);
        // Retaining a tail is only an optimization, so retain fewer entries if disk space is low.
        let free_bytes = self.free_bytes.unwrap_or(u64::MAX);
        start.max(self.sample_before(self.config.tail_bytes.min(free_bytes)))
    }

    /// Records a local snapshot at `index`. One that `is_periodic` may follow its predecessor
    /// within seconds, so it keeps the tail, without which a short absence would require a
    /// transfer.
    pub(crate) fn record_save(&mut self, index: u64, is_periodic: bool) {
        self.record_snapshot(index);
        // Compact only up to the older snapshot, so that the replica can fall back to it if the
        // newer snapshot is corrupt.
        if self.saved.len() == 2 {
            let mut compactable = self.saved[0];
            if is_periodic || self.config.keeps_tail_before_snapshots {
                compactable = compactable.min(self.tail_start(index));
            }
            self.compactable = self.compactable.max(compactable);
        }
    }

    /// Releases all entries up to the verified snapshot at `index`, because space is low.
    pub(crate) fn record_verification(&mut self, index: u64) {
        self.compactable = self.compactable.max(index);
    }

    /// Records that the log was reset by a received snapshot at `index`.
    pub(crate) fn record_install(&mut self, index: u64) {
        self.record_snapshot(index);
        self.compact_to(self.compacted.max(index));
    }

    /// Returns the index up to which the log must be compacted now, if enough entries can be
    /// removed. Each index is returned only once.
    ///
    /// Entries that a follower needs to catch up are retained, up to a size limit. Otherwise, the
    /// log could be compacted again during each snapshot transfer, and the follower would need one
    /// snapshot after another.
    pub(crate) fn take_due(
        &mut self,
        followers: impl Iterator<Item = CatchUpPosition>,
    ) -> Option<u64> {
        let needed = followers.map(|follower| {
            let floor = self.sample_before(self.max_retained_bytes(follower));
            follower.index.max(floor)
        });
        let index = needed.fold(self.compactable, u64::min);
        if index <= self.compacted || !self.is_worth_compacting(index) {
            return None;
        }
        self.compact_to(index);
        Some(index)
    }

    /// Returns the maximum number of bytes to retain for a follower. The limit increases by the
    /// number of snapshot bytes that the follower has received, because the log is not expected to
    /// grow faster than the snapshot is transferred.
    fn max_retained_bytes(&self, follower: CatchUpPosition) -> u64 {
        let wanted = follower.snapshot_bytes.saturating_add(self.config.catch_up_bytes);
        // Limit the retained entries to the remaining free space, so that they use at most half of
        // the space that would otherwise be free.
        wanted.min(self.free_bytes.unwrap_or(u64::MAX))
    }

    fn step_bytes(&self) -> u64 {
        let step = STEP_BYTES.min(self.config.tail_bytes);
        step.min(self.config.catch_up_bytes)
    }

    fn is_worth_compacting(&self, index: u64) -> bool {
        let step = STEP_ENTRIES.min(self.config.tail_entries);
        let passes_sample = self.samples.front().is_some_and(|sample| sample.index <= index);
        self.saved.contains(&index) || index >= self.compacted + step || passes_sample
    }

    fn compact_to(&mut self, index: u64) {
        self.compacted = index;
        while self.samples.front().is_some_and(|sample| sample.index <= index) {
            self.samples.pop_front();
        }
    }

    /// Returns the last sampled index after which at least `bytes` were applied, or zero.
    fn sample_before(&self, bytes: u64) -> u64 {
        let has_enough = |sample: &Sample| self.bytes - sample.bytes >= bytes;
        let count = self.samples.partition_point(has_enough);
        let last = count.checked_sub(1).map(|last| self.samples[last].index);
        last.unwrap_or_default()
    }

    fn record_snapshot(&mut self, snapshot: u64) {
        // A snapshot replaces an earlier one at the same index.
        self.saved.retain(|saved| *saved != snapshot);
        self.saved.push_back(snapshot);
        while self.saved.len() > 2 {
            self.saved.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use littleraft_core::{EntryKind, LogId};

    use super::*;

    const MIB: usize = 1 << 20;

    fn config() -> Retention {
        Retention {
            tail_entries: 100,
            tail_bytes: 10 * MIB as u64,
            catch_up_bytes: 50 * MIB as u64,
            ..crate::config::Config::default().retention()
        }
    }

    fn new() -> Compaction {
        Compaction::new(config(), &Restored::default(), 0, [])
    }

    /// Applies and persists entries of the given size, and returns the compaction index.
    fn apply(
        compaction: &mut Compaction,
        entries: impl IntoIterator<Item = u64>,
        bytes: usize,
        follower: Option<CatchUpPosition>,
    ) -> u64 {
        for index in entries {
            compaction.record_applied(index, bytes);
            compaction.record_durable(index);
            compaction.take_due(follower.into_iter());
        }
        compaction.compacted
    }

    /// Returns a follower that has received `snapshot_bytes` of a snapshot, and no entries.
    fn receiving(snapshot_bytes: usize) -> Option<CatchUpPosition> {
        Some(CatchUpPosition { index: 0, snapshot_bytes: snapshot_bytes as u64 })
    }

    #[test]
    fn tail_is_no_larger_than_the_free_space() {
        let mut log = new();
        log.free_bytes = Some(MIB as u64);
        let compacted = apply(&mut log, 1..=50, MIB, None);
        assert_eq!(compacted, 48);
    }

    #[test]
    fn tail_is_limited_by_entries_and_bytes() {
        let mut log = new();
        let compacted = apply(&mut log, 1..=1_000, 100, None);
        assert!((800..=900).contains(&compacted), "100 to 200 entries should remain: {compacted}");
        let compacted = apply(&mut log, 1_001..=1_050, MIB, None);
        assert!(
            (1_036..=1_040).contains(&compacted),
            "10 to 14 entries should remain: {compacted}"
        );
        assert!(log.samples.len() < 10, "{:?}", log.samples);
    }

    #[test]
    fn follower_retention_grows_with_its_snapshot() {
        let compacted = apply(&mut new(), 1..=200, MIB, receiving(0));
        assert!((146..=150).contains(&compacted), "50 to 54 entries should remain: {compacted}");
        let compacted = apply(&mut new(), 1..=200, MIB, receiving(100 * MIB));
        assert!((46..=50).contains(&compacted), "150 to 154 entries should remain: {compacted}");
        let compacted = apply(&mut new(), 1..=200, MIB, receiving(150 * MIB));
        assert_eq!(compacted, 0, "the limit should not be reached yet");
        let compacted = apply(&mut new(), 1..=500_000, 100, receiving(0));
        assert_eq!(compacted, 0, "the number of entries should not matter");
    }

    #[test]
    fn follower_retention_uses_at_most_half_of_free_space() {
        let mut log = new();
        let disk = 60;
        for index in 1..=200 {
            let compacted = apply(&mut log, [index], MIB, receiving(1 << 40));
            let retained = index - compacted;
            assert!(retained <= disk / 2 + 4, "{retained} MiB of {disk}");
            log.free_bytes = Some((disk - retained) * MIB as u64);
        }
        assert!(log.compacted < 175, "the allowed space should be used: {}", log.compacted);
    }

    /// If the entries from before a restart were not counted, every restart would increase the
    /// retained log by the size of the tail.
    #[test]
    fn entries_from_before_a_restart_count_toward_the_tail() {
        let entry = |index| Entry {
            position: LogId::new(index, 1),
            proposal: 0,
            kind: EntryKind::Command,
            time: 0,
            checksum: 0,
            payload: Bytes::from(vec![0; MIB]),
        };
        let restored =
            Restored { tail: (90..=100).map(entry).collect(), last: 100, ..Restored::default() };
        let mut log = Compaction::new(config(), &restored, 100, []);
        let compacted = apply(&mut log, [101], MIB, None);
        assert!((87..=91).contains(&compacted), "10 to 14 entries should remain: {compacted}");
    }
}
