//! Checks membership changes. A membership takes effect as soon as it is appended. Only one change
//! is in progress at a time, and a leader makes no change until it has committed an entry in its
//! own term. A log that follows a snapshot starts with the membership at the snapshot's index.

use std::collections::{BTreeMap, BTreeSet};

use littleraft::raw::LogId;
use littleraft_core::{MemberId, Membership, SnapshotMeta, Write};

use super::Step;
use super::committed::Committed;
use super::image::LogImage;
use super::quorum::{new_voters, old_voters};
use crate::report::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Every membership that has appeared in any log.
    seen: BTreeMap<LogId, Membership>,
    /// The committed memberships by index, starting with the initial membership.
    committed: BTreeMap<u64, Membership>,
    /// The result of [`newest`](Self::newest) until the cluster exists.
    empty: Membership,
}

impl Changes {
    /// Records the memberships in the log that a replica starts with.
    pub(super) fn record_start(&mut self, log: &LogImage) {
        // The first replica to start is the founder.
        if self.committed.is_empty() {
            self.committed.insert(0, log.base.membership.clone());
        }
        for (index, membership) in &log.changes {
            let term = log.term_at(*index).expect("membership should be in the log");
            let position = LogId::new(*index, term);
            self.seen.entry(position).or_insert(membership.clone());
        }
    }

    /// Returns whether any committed membership lists this data directory.
    pub(super) fn has_admitted(&self, id: MemberId) -> bool {
        self.committed.values().any(|members| members.contains(id))
    }

    /// Returns whether a committed membership has removed this data directory after its admission.
    pub(super) fn has_removed(&self, id: MemberId) -> bool {
        let listings = self.committed.values().map(|members| members.contains(id));
        listings.skip_while(|is_listed| !is_listed).any(|is_listed| !is_listed)
    }

    /// Records that this entry is committed. If it is a membership, returns the previous one.
    pub(super) fn record_commit(&mut self, position: LogId) -> Option<Membership> {
        let membership = self.seen.get(&position)?.clone();
        let before = self.newest().clone();
        self.committed.insert(position.index, membership);
        Some(before)
    }

    /// Returns the newest committed membership.
    pub(super) fn newest(&self) -> &Membership {
        let newest = self.committed.last_key_value();
        newest.map_or(&self.empty, |(_, membership)| membership)
    }

    /// Checks one step of a replica. `log` is the replica's log after that step's write.
    pub(super) fn check_step(
        &mut self,
        step: &Step<'_>,
        log: &LogImage,
        committed: &Committed,
    ) -> Result<(), Violation> {
        if let Some(write) = step.write {
            self.check_write(step, log, write, committed)?;
        }
        let actual = step.raft.membership();
        let expected = log.membership();
        ensure(actual == expected, "effective membership", || {
            let id = step.id;
            format!("{id} uses {actual:?}, but the last membership in its log is {expected:?}")
        })
    }

    fn check_write(
        &mut self,
        step: &Step<'_>,
        log: &LogImage,
        write: &Write,
        committed: &Committed,
    ) -> Result<(), Violation> {
        // Skip an imported or restored snapshot, whose membership has no directory ids yet.
        if let Some(base) = &write.base
            && base.position.index > committed.initial_index
        {
            self.check_base(step, base)?;
        }
        for entry in write.entries.iter() {
            let position = entry.position;
            let Some(membership) = entry.membership() else {
                continue;
            };
            check_addresses(position, &membership)?;
            if self.seen.insert(position, membership.clone()).is_some() {
                continue;
            }
            let previous = log.membership_before(position.index);
            check_voters(position, previous, &membership)?;
            // The first leader repeats the first membership at the start of its term.
            if previous.version == 1 && previous.members == membership.members {
                continue;
            }
            let before = log.change_before(position.index);
            ensure(committed.contains(before), "one change at a time", || {
                format!("{position} changes the membership at {before}, which is not committed")
            })?;
            ensure(committed.has_earlier_in_term(position), "change after commit", || {
                format!("{position} changes the membership before a commit in its term")
            })?;
        }
        Ok(())
    }

    fn check_base(&self, step: &Step<'_>, base: &SnapshotMeta) -> Result<(), Violation> {
        let index = base.position.index;
        let actual = &base.membership;
        let expected = self.committed.range(..=index).next_back();
        let expected = expected.map(|(_, membership)| membership);
        ensure(expected == Some(actual), "snapshot membership", || {
            let id = step.id;
            format!(
                "the log of {id} starts after {index} with {actual:?}, but {expected:?} was in \
                 effect"
            )
        })
    }
}

/// Checks that the voters change only by joint consensus, even if only a data directory changes.
fn check_voters(position: LogId, before: &Membership, after: &Membership) -> Result<(), Violation> {
    let is_continued = new_voters(before).eq(old_voters(after));
    let have_joined = new_voters(after).all(|voter| voter.directory_id != 0);
    ensure(is_continued && have_joined, "joint consensus", || {
        format!("{position} changes the voters from {before:?} to {after:?}")
    })
}

fn check_addresses(position: LogId, membership: &Membership) -> Result<(), Violation> {
    // A member that is leaving has released its address.
    let members = membership.members.iter().filter(|member| member.next_role.is_some());
    let addresses: BTreeSet<&String> = members.clone().map(|member| &member.address).collect();
    let are_distinct = addresses.len() == members.count();
    ensure(are_distinct, "addresses", || {
        format!("{position} has two members with the same address: {membership:?}")
    })
}
