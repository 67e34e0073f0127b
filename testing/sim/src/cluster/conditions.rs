//! Checks the conditions of commands and of membership changes.

use std::collections::BTreeMap;
use std::fmt::Debug;

use little_raft::error::MembersError;
use little_raft::members::{Member, Membership, Role};
use little_raft::{Pending, Position, StateMachine};
use little_raft_core::{Conditions, Raft};

use super::world::World;
use crate::random::Random;

/// The first and the last index at which each version of the membership was seen in force.
#[derive(Debug, Default)]
pub(super) struct Versions(BTreeMap<u64, (u64, u64)>);

/// A membership change without an answer yet.
pub(super) struct Change {
    /// The change may only be made if the membership has this version.
    pub(super) expecting: Option<u64>,
    /// Whether a new member replaces another one.
    pub(super) replaces: bool,
    pub(super) pending: Pending<Membership, MembersError>,
}

impl Versions {
    fn note(&mut self, version: u64, index: u64) {
        let (first, last) = self.0.entry(version).or_insert((index, index));
        (*first, *last) = (index.min(*first), index.max(*last));
    }

    /// Whether this version can have been in force at this index. Versions rise along the log.
    fn allow(&self, version: u64, index: u64) -> bool {
        let mut earlier = self.0.range(..version);
        let mut later = self.0.range(version + 1..);
        earlier.all(|(_, (_, last))| *last < index) && later.all(|(_, (first, _))| *first > index)
    }

    /// Whether a command with these conditions may have been applied at this position.
    pub(super) fn meet(&self, conditions: Conditions, at: Position) -> bool {
        conditions.leader_term.is_none_or(|term| term == at.term)
            && conditions.index_max.is_none_or(|max| at.index <= max)
            && conditions
                .members_version
                .is_none_or(|version| self.allow(version, at.index))
    }
}

/// Draws conditions. Some hold now, some won't hold for long, and some never hold.
pub(super) fn draw(raft: &Raft, random: &mut Random) -> Conditions {
    let mut some = |value: u64, off: u64| random.chance(300).then(|| value + random.below(off));
    Conditions {
        leader_term: some(raft.term(), 2),
        members_version: some(raft.membership().version, 2),
        index_max: some(raft.last().index, 20),
    }
}

impl<M: StateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn note_version(&self, id: u64) {
        let running = self.seats[&id].running.as_ref();
        let raft = running.map(|running| running.raft());
        let settled = raft.and_then(|raft| Some((raft.settled_membership()?, raft.committed())));
        if let Some((settled, committed)) = settled {
            let versions = &mut self.ledger.open().versions;
            versions.note(settled.version, committed);
        }
    }

    fn note_members(&mut self, now: &Membership) {
        let learns = |it: &Member| it.role == Some(Role::Learner) && !it.promote_when_caught_up;
        let met = [
            (now.timing.is_some(), "all agreed on a timing"),
            (
                now.members.iter().any(|it| it.priority > 0),
                "a replica was preferred",
            ),
            (now.members.iter().any(learns), "a member only learned"),
        ];
        let met = met.into_iter().filter(|(is_met, _)| *is_met);
        met.for_each(|(_, what)| self.reach(what));
    }

    /// Checks all membership changes that have ended. At most one change that expected a version is made to that
    /// version.
    pub(super) fn look_at_changes(&mut self) {
        let all = std::mem::take(&mut self.changes).into_iter();
        let (ended, open): (Vec<_>, Vec<_>) = all.partition(|it| it.pending.is_ready());
        self.changes = open;
        for ended in ended {
            let Change {
                expecting,
                replaces,
                pending,
            } = ended;
            self.last_change = self.now;
            let Ok(members) = pending.wait() else {
                continue;
            };
            self.note_members(&members);
            if replaces {
                self.reach("a replica took another's place");
            }
            let Some(version) = expecting else { continue };
            self.reach("members of the version expected were changed");
            if !self.changed.insert(version) {
                let text = format!("two changes were made of members at version {version}");
                self.violate("expected version", text);
            }
        }
    }
}
