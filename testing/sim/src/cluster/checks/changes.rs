//! Changes of members (rule 5). A membership counts as soon as it is in the log. There is one change at a time, and a
//! leader makes none before it has committed an entry of its own term. A log that begins after a snapshot begins with
//! the membership at that index.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use little_raft::cluster::{Member, Membership};
use little_raft::raw::Position;
use little_raft::storage::{Base, Write};

use super::Step;
use super::committed::Committed;
use super::image::Image;
use super::quorum::is_voter;
use crate::report::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Each membership that was ever in a log.
    seen: BTreeMap<Position, Membership>,
    /// The committed memberships, by index. The first one is that of the initial members.
    committed: BTreeMap<u64, Membership>,
    /// The group was recovered, and the replica that is left hasn't started yet.
    is_recovered: bool,
}

impl Changes {
    /// Notes the memberships in the log that a replica starts with.
    pub(super) fn restored(&mut self, log: &Image) {
        // A replica that is about to join doesn't know the initial members.
        let knows_initial_members = !log.base.membership.members.is_empty();
        let is_bootstrapped = knows_initial_members
            && (self.committed.is_empty() || mem::take(&mut self.is_recovered));
        if is_bootstrapped && log.base.position.index == 0 {
            self.committed.insert(0, log.base.membership.clone());
        }
        for (index, membership) in &log.changes {
            let term = log.term_at(*index).unwrap_or_default();
            let position = Position::new(*index, term);
            self.seen.entry(position).or_insert(membership.clone());
        }
    }

    /// Notes that the group was recovered. The replica that is left counts as its only initial member.
    pub(super) fn recovered(&mut self) {
        self.is_recovered = true;
    }

    /// Notes that this entry is committed. Returns whether it is a joint membership.
    pub(super) fn committed(&mut self, position: Position) -> bool {
        let Some(membership) = self.seen.get(&position) else {
            return false;
        };
        self.committed.insert(position.index, membership.clone());
        membership.is_joint()
    }

    /// Returns the newest committed membership.
    pub(super) fn newest(&self) -> &Membership {
        let newest = self.committed.last_key_value();
        newest.expect("somebody has started").1
    }

    /// Checks a step. `log` includes what the step writes.
    pub(super) fn stepped(
        &mut self,
        step: &Step<'_>,
        log: &Image,
        committed: &Committed,
    ) -> Result<(), Violation> {
        if let Some(write) = step.write {
            self.written(step, log, write, committed)?;
        }
        let (theirs, ours) = (step.raft.membership(), log.membership());
        ensure(theirs == ours, "membership in the log", || {
            let id = step.id;
            format!("{id} goes by {theirs:?}, its log ends with {ours:?}")
        })
    }

    fn written(
        &mut self,
        step: &Step<'_>,
        log: &Image,
        write: &Write,
        committed: &Committed,
    ) -> Result<(), Violation> {
        if let Some(base) = &write.base {
            self.check_base(step, base)?;
        }
        for entry in write.entries.iter() {
            let position = entry.position;
            let Some(membership) = entry.membership() else {
                continue;
            };
            check_addresses(position, &membership)?;
            if let Some((_, before)) = self.committed.range(..position.index).next_back() {
                check_directories(position, before, &membership)?;
            }
            if self.seen.insert(position, membership).is_some() {
                continue;
            }
            let before = log.change_before(position.index);
            ensure(committed.has(before), "one change at a time", || {
                format!("{position} changes the membership at {before}, which is not committed")
            })?;
            ensure(committed.has_of(position), "change after a commit", || {
                format!("{position} changes the membership before a commit in its term")
            })?;
        }
        Ok(())
    }

    fn check_base(&self, step: &Step<'_>, base: &Base) -> Result<(), Violation> {
        let (index, theirs) = (base.position.index, &base.membership);
        let known = self.committed.range(..=index).next_back();
        let known = known.map(|(_, membership)| membership);
        ensure(known == Some(theirs), "membership of a snapshot", || {
            let id = step.id;
            format!("{id} begins after {index} with {theirs:?}, but {known:?} was in force")
        })
    }
}

/// Checks that only a learner gets another data directory (rule 13).
fn check_directories(
    position: Position,
    before: &Membership,
    now: &Membership,
) -> Result<(), Violation> {
    let has_another = |old: &&Member| {
        let new = now.member(old.id).and_then(|member| member.directory_id);
        old.directory_id.is_some() && new.is_some() && new != old.directory_id
    };
    let mut renewed = before.members.iter().filter(has_another);
    let voter = renewed.find(|member| is_voter(before, member.id) || is_voter(now, member.id));
    // A replica may write several memberships before it is known that the first of them is committed.
    let is_next = now.version == before.version + 1;
    ensure(
        voter.is_none() || !is_next,
        "only learners are renewed",
        || format!("{position} gives a voter another data directory: {voter:?}"),
    )
}

fn check_addresses(position: Position, membership: &Membership) -> Result<(), Violation> {
    let members = membership.members.iter();
    let addresses: BTreeSet<&String> = members.map(|member| &member.address).collect();
    let are_apart = addresses.len() == membership.members.len();
    ensure(are_apart, "addresses", || {
        format!("{position} has two members at one address: {membership:?}")
    })
}
