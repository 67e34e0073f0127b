//! Checks the conditions of membership changes.

use std::fmt::Debug;

use little_raft::Pending;
use little_raft::cluster::{Member, Membership, Role};
use little_raft::error::MembersError;
use little_raft::raw::RawStateMachine;

use super::world::World;

/// A membership change without an answer yet.
pub(super) struct Change {
    /// The change may only be made if the membership has this version.
    pub(super) expecting: Option<u64>,
    /// Whether a new member replaces another one.
    pub(super) replaces: bool,
    pub(super) pending: Pending<Membership, MembersError>,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    fn note_members(&mut self, now: &Membership) {
        let learns = |member: &Member| member.role == Some(Role::Learner) && !member.promote_when_caught_up;
        let met = [
            (now.timing.is_some(), "all agreed on a timing"),
            (
                now.members.iter().any(|member| member.priority > 0),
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
        let (ended, open): (Vec<_>, Vec<_>) = all.partition(|change| change.pending.is_ready());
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
