//! Checks conditional membership changes.

use std::fmt::Debug;

use littleraft::Pending;
use littleraft::error::MembersError;
use littleraft::membership::{Member, Membership, Role};
use littleraft::raw::RawStateMachine;

use super::world::World;

/// A pending membership change.
pub(super) struct Change {
    /// The membership version that the change requires, if any.
    pub(super) if_version: Option<u64>,
    /// Whether a new member replaces another one.
    pub(super) replaces: bool,
    pub(super) pending: Pending<Membership, MembersError>,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    fn note_members(&mut self, now: &Membership) {
        let learns =
            |member: &Member| member.role == Some(Role::Learner) && !member.promote_when_caught_up;
        let met = [
            (now.timing.is_some(), "cluster-wide timeouts set"),
            (
                now.members.iter().any(|member| member.priority > 0),
                "member priority set",
            ),
            (now.members.iter().any(learns), "permanent learner present"),
        ];
        let met = met.into_iter().filter(|(is_met, _)| *is_met);
        met.for_each(|(_, what)| self.reach(what));
    }

    /// Checks all completed membership changes. At most one conditional change may succeed for each
    /// membership version.
    pub(super) fn poll_changes(&mut self) {
        let all = std::mem::take(&mut self.operator.changes).into_iter();
        let (ended, open): (Vec<_>, Vec<_>) = all.partition(|change| change.pending.is_ready());
        self.operator.changes = open;
        for ended in ended {
            let Change {
                if_version,
                replaces,
                pending,
            } = ended;
            self.operator.last_change = self.now;
            let Ok(members) = pending.wait() else {
                continue;
            };
            self.note_members(&members);
            if replaces {
                self.reach("member replaced");
            }
            let Some(version) = if_version else { continue };
            self.reach("conditional membership change applied");
            if !self.operator.changed.insert(version) {
                let text = format!(
                    "two changes succeeded that both expected membership version {version}"
                );
                self.violate("expected version", text);
            }
        }
    }
}
