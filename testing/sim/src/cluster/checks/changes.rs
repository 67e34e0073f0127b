//! Checks membership changes. A membership takes effect as soon as it is appended. Only one change
//! is in progress at a time, and a leader makes no change until it has committed an entry in its
//! own term. A log that follows a snapshot starts with the membership at the snapshot's index.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use littleraft::cluster::{Member, Membership};
use littleraft::raw::LogId;
use littleraft::storage::{SnapshotMeta, Write};

use super::Step;
use super::committed::Committed;
use super::image::LogImage;
use super::quorum::is_voter;
use crate::report::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Every membership that has appeared in any log.
    seen: BTreeMap<LogId, Membership>,
    /// The committed memberships by index, starting with the initial membership.
    committed: BTreeMap<u64, Membership>,
    /// Whether a quorum-loss recovery has run and the surviving replica has not started yet.
    is_recovered: bool,
}

impl Changes {
    /// Records the memberships in the log that a replica starts with.
    pub(super) fn restored(&mut self, log: &LogImage) {
        // A joining replica does not have the initial membership.
        let knows_initial_members = !log.base.membership.members.is_empty();
        let is_bootstrapped = knows_initial_members
            && (self.committed.is_empty() || mem::take(&mut self.is_recovered));
        // The log of a restored cluster starts after a synthetic entry.
        if is_bootstrapped && (log.base.position.index == 0 || self.committed.is_empty()) {
            self.committed.insert(0, log.base.membership.clone());
        }
        for (index, membership) in &log.changes {
            let term = log.term_at(*index).unwrap_or_default();
            let position = LogId::new(*index, term);
            self.seen.entry(position).or_insert(membership.clone());
        }
    }

    /// Records a quorum-loss recovery, which makes the surviving replica the only initial member.
    pub(super) fn recovered(&mut self) {
        self.is_recovered = true;
    }

    /// Records that this entry is committed, and returns whether it is a joint membership.
    pub(super) fn committed(&mut self, position: LogId) -> bool {
        let Some(membership) = self.seen.get(&position) else {
            return false;
        };
        self.committed.insert(position.index, membership.clone());
        membership.is_joint()
    }

    /// Returns the newest committed membership.
    pub(super) fn newest(&self) -> &Membership {
        let newest = self.committed.last_key_value();
        newest.expect("at least one replica should have started").1
    }

    /// Checks one step of a replica. `log` is the replica's log after that step's write.
    pub(super) fn stepped(
        &mut self,
        step: &Step<'_>,
        log: &LogImage,
        committed: &Committed,
    ) -> Result<(), Violation> {
        if let Some(write) = step.write {
            self.written(step, log, write, committed)?;
        }
        let (theirs, ours) = (step.raft.membership(), log.membership());
        ensure(theirs == ours, "effective membership", || {
            let id = step.id;
            format!("{id} uses {theirs:?}, but the last membership in its log is {ours:?}")
        })
    }

    fn written(
        &mut self,
        step: &Step<'_>,
        log: &LogImage,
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
            let before = log.change_before(position.index);
            let is_first = only_adds_instance(log.membership_before(position.index), &membership);
            if self.seen.insert(position, membership).is_some() || is_first {
                continue;
            }
            ensure(committed.has(before), "one change at a time", || {
                format!("{position} changes the membership at {before}, which is not committed")
            })?;
            ensure(
                committed.has_earlier_in_term(position),
                "change after commit",
                || format!("{position} changes the membership before a commit in its term"),
            )?;
        }
        Ok(())
    }

    fn check_base(&self, step: &Step<'_>, base: &SnapshotMeta) -> Result<(), Violation> {
        let (index, theirs) = (base.position.index, &base.membership);
        let known = self.committed.range(..=index).next_back();
        let known = known.map(|(_, membership)| membership);
        ensure(known == Some(theirs), "snapshot membership", || {
            let id = step.id;
            format!(
                "the log of {id} starts after {index} with {theirs:?}, but {known:?} was in effect"
            )
        })
    }
}

/// Returns whether `now` sets a new instance id without changing any role, so that all quorums stay
/// the same. A leader may append such a membership at the start of its term.
fn only_adds_instance(before: &Membership, now: &Membership) -> bool {
    let roles = |member: &Member| (member.id, member.role, member.next_role);
    let cluster = |membership: &Membership| membership.instance.map(|instance| instance.cluster);
    let has_same_roles = (before.members.iter().map(roles)).eq(now.members.iter().map(roles));
    cluster(before) != cluster(now) && has_same_roles
}

/// Checks that only a learner is bound to a new data directory.
fn check_directories(
    position: LogId,
    before: &Membership,
    now: &Membership,
) -> Result<(), Violation> {
    let has_another = |old: &&Member| {
        let new = now.member(old.id).and_then(|member| member.directory_id);
        old.directory_id.is_some() && new.is_some() && new != old.directory_id
    };
    let mut readmitted = before.members.iter().filter(has_another);
    let voter = readmitted.find(|member| is_voter(before, member.id) || is_voter(now, member.id));
    // Compare only consecutive versions, because a replica may append several memberships before
    // the first of them is known to be committed.
    let is_next = now.version == before.version + 1;
    ensure(
        voter.is_none() || !is_next,
        "only learners are re-admitted",
        || format!("{position} binds a voter to a new data directory: {voter:?}"),
    )
}

fn check_addresses(position: LogId, membership: &Membership) -> Result<(), Violation> {
    let members = membership.members.iter();
    let addresses: BTreeSet<&String> = members.map(|member| &member.address).collect();
    let are_apart = addresses.len() == membership.members.len();
    ensure(are_apart, "addresses", || {
        format!("{position} has two members with the same address: {membership:?}")
    })
}
