//! The simulated disk of a replica: the state that survives a crash.

use littleraft_core::{
    Entry, EntryKind, HardState, LogId, Membership, Restored, SnapshotMeta, Write,
};

/// The contents of the log on disk.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Disk {
    hard_state: HardState,
    /// The last entry before the log (index 0 if there is none), and the membership at that
    /// position.
    pub(crate) base: SnapshotMeta,
    pub(crate) entries: Vec<Entry>,
}

impl Disk {
    pub(crate) fn new(initial_members: Membership) -> Self {
        Self {
            hard_state: HardState::default(),
            base: SnapshotMeta { membership: initial_members, ..SnapshotMeta::default() },
            entries: Vec::new(),
        }
    }

    /// Returns the disk of a replica that has just been accepted at a committed position.
    pub(crate) fn accepted(committed: &SnapshotMeta) -> Self {
        let mut disk = Self::new(committed.membership.clone());
        disk.hard_state.lost_up_to = Some(committed.position);
        disk
    }

    pub(crate) fn persist(&mut self, write: &Write) {
        self.hard_state = write.hard_state;
        if let Some(base) = &write.base {
            self.compact_to(base);
        }
        if let Some(first) = write.entries.first() {
            let retained = first.position.index - self.base.position.index - 1;
            self.entries.truncate(retained as usize);
            self.entries.extend(write.entries.iter().cloned());
        }
    }

    /// Compacts the log up to the snapshot described by `base`. Later entries are kept only if the
    /// log contains the snapshot's last entry.
    fn compact_to(&mut self, base: &SnapshotMeta) {
        let dropped = base.position.index - self.base.position.index;
        if self.holds(base.position) {
            self.entries.drain(..dropped as usize);
        } else {
            self.entries.clear();
        }
        self.base = base.clone();
    }

    /// Resets the log to a snapshot's position if the log does not contain that position. A real
    /// replica does the same when it restarts.
    pub(crate) fn reconcile(&mut self, base: &SnapshotMeta) {
        if self.holds(base.position) {
            return;
        }
        self.compact_to(base);
        if base.position.term > self.hard_state.current_term {
            self.hard_state.current_term = base.position.term;
            self.hard_state.voted_for = None;
        }
        self.hard_state.commit_index = base.position.index;
    }

    pub(crate) fn last(&self) -> LogId {
        let last = self.entries.last().map(|entry| entry.position);
        last.unwrap_or(self.base.position)
    }

    pub(crate) fn entry(&self, index: u64) -> Option<&Entry> {
        let offset = index.checked_sub(self.base.position.index + 1)?;
        self.entries.get(offset as usize)
    }

    /// Returns whether the log contains the entry at this position. Compacted entries count as
    /// present, because they are known to be committed.
    pub(crate) fn holds(&self, position: LogId) -> bool {
        let base = self.base.position;
        if position.index <= base.index {
            return position.index < base.index || position == base;
        }
        let stored = self.entry(position.index).map(|entry| entry.position);
        stored == Some(position)
    }

    /// Returns the membership in effect, which is the newest one in the log.
    pub(crate) fn membership(&self) -> Membership {
        let newest = self.entries.iter().rev().find_map(Entry::membership);
        newest.unwrap_or_else(|| self.base.membership.clone())
    }

    pub(crate) fn restored(&self) -> Restored {
        let mut terms: Vec<LogId> = self.entries.iter().map(|entry| entry.position).collect();
        terms.dedup_by_key(|position| position.term);
        terms.retain(|position| position.term > self.base.position.term);
        let is_membership = |entry: &&Entry| entry.kind == EntryKind::Membership;
        Restored {
            hard_state: self.hard_state,
            base: self.base.clone(),
            terms,
            last: self.last().index,
            memberships: self.entries.iter().filter(is_membership).cloned().collect(),
            tail: self.entries.clone(),
        }
    }
}
