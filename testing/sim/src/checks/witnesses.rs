//! Checks when a witness drops entries. A witness may drop an entry only if every possible majority
//! includes a full replica that has durably stored the entry, or if all full replicas have stored
//! the entry.

use littleraft_core::{Member, Membership, Role};

use super::{Checks, ReplicaModel, Step};
use crate::report::{Violation, ensure};

impl Checks {
    /// Checks a write that drops entries from a witness's log. Must be called before the write is
    /// added to the log.
    pub(super) fn check_dropped(&self, step: &Step<'_>) -> Result<(), Violation> {
        let witness = &self.replicas[&step.id];
        let base = step.write.and_then(|write| write.base.as_ref());
        // If the witness does not have the snapshot's last entry, the write is not a compaction.
        // The witness was lagging, and its log is being reset.
        let base = base.filter(|base| witness.logical.holds(base.position));
        let Some(base) = base.filter(|_| witness.is_witness) else {
            return Ok(());
        };
        let position = base.position;
        let full = self.replicas.values().filter(|replica| !replica.is_witness);
        let holds = |replica: &&ReplicaModel| {
            let former = self.former.keys().filter(|id| id.replica == replica.id.replica);
            former.chain([&replica.id]).any(|id| self.has_stored(*id, position))
        };
        let holders = full.filter(holds).count();
        let needed = self
            .replicas
            .values()
            .map(|replica| required_copies(replica.durable.log().membership()));
        let needed = needed.filter(|count| *count > 0).min().unwrap_or(0);
        ensure(holders >= needed, "witness retention", || {
            let id = step.id;
            format!(
                "{id} dropped entries up to {position}, which is durable on only {holders} \
                 full replicas"
            )
        })
    }
}

/// Returns the number of full replicas that must have an entry before a witness may drop it. For a
/// joint membership, the number is computed separately for the old and the new configuration, and
/// the smaller result is returned.
fn required_copies(membership: &Membership) -> usize {
    let count = |role: fn(&Member) -> Option<Role>| {
        let voters = membership.members.iter().filter(|member| role(member) == Some(Role::Voter));
        let full = voters.clone().filter(|member| !member.witness).count();
        voters.count().div_ceil(2).min(full)
    };
    count(|member| member.role).min(count(|member| member.next_role))
}
