//! The repair of a member whose state is damaged, while its log and its vote are whole. It needs no majority.

use little_raft_core::Member;

use super::keeper::DAMAGED;
use super::mark::{Mark, now};

use super::error::HealError;
use super::{Damage, Healing};
use little_raft_engine::{MissingState, SnapshotRejected};

impl Healing {
    /// Fetches a snapshot from any other member. The next start continues from it.
    pub(crate) fn fetch_state(
        &self,
        mut mark: Mark,
        missing: &MissingState,
        damage: &Damage,
    ) -> Result<(), HealError> {
        let (began, id) = (now(), mark.identity.replica);
        if mark.full_others().next().is_none() {
            return Err(HealError::Alone);
        }
        tracing::warn!(%id, "{damage}; this member fetches the state from another one");
        // A longer wait changes nothing about a last copy.
        self.patiently(&mark, || match self.fetch_from_any(&mark, missing) {
            Err(no_state @ HealError::NoState(_)) => Err(no_state),
            outcome => Ok(outcome),
        })??;
        if !mark.is_healing() {
            mark.begin_repair(damage.to_string(), began, None);
            self.write_mark_or_warn(&mark);
        }
        Ok(())
    }

    fn fetch_from_any(&self, mark: &Mark, missing: &MissingState) -> Result<(), HealError> {
        self.make_room(mark, &self.log_dir.join(DAMAGED))?;
        let mut reasons = Vec::new();
        for member in mark.full_others() {
            match self.fetch_from(mark, member, missing) {
                Ok(()) => return Ok(()),
                Err(SnapshotRejected::ConflictingLog(_)) => return Err(HealError::LastCopy),
                Err(why) => reasons.push(format!("member {}: {why}", member.id)),
            }
        }
        Err(HealError::NoState(reasons.join(", ")))
    }

    fn fetch_from(
        &self,
        mark: &Mark,
        member: &Member,
        missing: &MissingState,
    ) -> Result<(), SnapshotRejected> {
        let client = self.client([member]);
        let (base, mut stream) = client.download(&mark.identity, missing.index_min())?;
        missing.store(&base, &mut stream)
    }
}
