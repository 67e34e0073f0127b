//! Checks that committed entries never change, are identical on all replicas, and are present on
//! every later leader (Raft §5.4).

use std::collections::BTreeMap;

use littleraft::raw::LogId;
use littleraft_core::ReplicaId;

use super::Step;
use crate::report::{Violation, ensure};

#[derive(Clone, Copy, Debug)]
struct CommittedEntry {
    term: u64,
    /// The lowest term in which a replica saw the entry as committed.
    commit_term: u64,
}

#[derive(Debug, Default)]
pub(super) struct Committed {
    /// The committed entries, starting at index 1.
    entries: Vec<CommittedEntry>,
    /// The last checked commit index for each replica and incarnation.
    seen: BTreeMap<(ReplicaId, u64), u64>,
    /// The last index of an imported or restored initial state, or zero.
    pub(super) initial_index: u64,
}

impl Committed {
    /// Records the log of the bootstrapping replica, which counts as committed without a majority.
    pub(super) fn set_initial(&mut self, last: LogId) {
        let entry = CommittedEntry { term: last.term, commit_term: 0 };
        self.entries = vec![entry; last.index as usize];
        self.initial_index = last.index;
    }

    pub(super) fn last_index(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(super) fn last_position(&self) -> LogId {
        self.entries
            .last()
            .map_or_else(LogId::default, |entry| LogId::new(self.last_index(), entry.term))
    }

    /// Returns whether this position is committed. The position before the first entry always
    /// counts as committed.
    pub(super) fn contains(&self, position: LogId) -> bool {
        let Some(offset) = position.index.checked_sub(1) else {
            return true;
        };
        self.entries.get(offset as usize).is_some_and(|entry| entry.term == position.term)
    }

    /// Returns whether an earlier entry of the same term is committed.
    pub(super) fn has_earlier_in_term(&self, position: LogId) -> bool {
        let before = self.entries.len().min(position.index as usize - 1);
        let entries = &self.entries[..before];
        let later = entries.partition_point(|entry| entry.term <= position.term);
        later > 0 && entries[later - 1].term == position.term
    }

    /// Checks leader completeness: a new leader has all entries that were committed in earlier
    /// terms.
    pub(super) fn check_leader_completeness(&self, step: &Step<'_>) -> Result<(), Violation> {
        let raft = step.raft;
        let base = raft.base().index;
        ensure(self.initial_index == 0 || base > 0, "leader completeness", || {
            format!("{} is leader without the initial state", step.id)
        })?;
        for (index, &CommittedEntry { term, commit_term }) in (1..).zip(&self.entries) {
            let has_entry = index < base || raft.term_at(index) == Some(term);
            ensure(has_entry || commit_term >= raft.term(), "leader completeness", || {
                let id = step.id;
                let leader_term = raft.term();
                let actual = raft.term_at(index);
                format!(
                    "{id} is leader of term {leader_term} but lacks {index}@{term}, committed \
                         in term {commit_term} (its term at that index: {actual:?})",
                )
            })?;
        }
        Ok(())
    }

    /// Checks the entries that a replica has committed since its last step. Returns the positions
    /// of those that it is the first to commit.
    pub(super) fn check_commits(
        &mut self,
        step: &Step<'_>,
        incarnation: u64,
    ) -> Result<Vec<LogId>, Violation> {
        let id = step.id;
        let raft = step.raft;
        let seen = self.seen.entry((id, incarnation)).or_default();
        let from = (*seen + 1).max(raft.base().index);
        ensure(raft.commit_index() >= *seen, "committed", || {
            format!("commit index of {id} decreased from {seen} to {}", raft.commit_index())
        })?;
        *seen = raft.commit_index();
        let mut new = Vec::new();
        for index in from.max(1)..=raft.commit_index() {
            let term = raft.term_at(index);
            let known = self.entries.get_mut(index as usize - 1);
            if let Some(known) = known {
                known.commit_term = raft.term().min(known.commit_term);
                let committed = known.term;
                ensure(term == Some(committed), "committed", || {
                    format!("{id} has {term:?} at {index}, but {committed} is committed there")
                })?;
            } else {
                ensure(index == self.entries.len() as u64 + 1, "committed", || {
                    format!("{id} committed {index}, but no replica committed the preceding entry")
                })?;
                let term = term.expect("committed entry should be in the log");
                self.entries.push(CommittedEntry { term, commit_term: raft.term() });
                new.push(LogId::new(index, term));
            }
        }
        Ok(new)
    }
}
