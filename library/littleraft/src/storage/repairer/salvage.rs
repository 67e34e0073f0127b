//! Repairs a corrupt log without any peer, if the member's own state covers the corruption.

use littleraft_core::{LogId, SnapshotMeta};
use littleraft_wal::{Error as WalError, SnapshotStore, Wal, drop_corrupt_prefix};

use super::{RepairError, Repairer};
use crate::error::FatalCause;
use crate::state_machine::raw::{Kind, RawStateMachine};
use crate::storage::open_failed;
use crate::storage::reconcile::persisted_meta;

impl Repairer {
    /// Compacts the log up to the member's state, and returns whether that removed the corruption.
    /// The member keeps its vote and all later entries, so it remains a voter.
    pub(crate) fn drop_corrupt_prefix<M: RawStateMachine>(
        &self,
        machine: &M,
    ) -> Result<bool, RepairError> {
        let disk = &*self.disk;
        let dir = &self.dir;
        let Some(own) = Wal::identity(disk, dir).map_err(failed)? else {
            return Ok(false);
        };
        let state = match M::Kind::last_persisted(machine) {
            Some(_) => persisted_meta(machine, &SnapshotMeta::default())?.0,
            None => self.newest_intact_snapshot(own.directory_id).map_err(failed)?,
        };
        // The state of another cluster may end at the same position.
        if !state.membership.contains(own.member_id()) {
            return Ok(false);
        }
        drop_corrupt_prefix(disk, dir, own.directory_id, &state).map_err(failed)
    }

    fn newest_intact_snapshot(&self, directory_id: u64) -> Result<SnapshotMeta, WalError> {
        let store =
            SnapshotStore::open(self.disk.clone(), &self.dir.join("snapshots"), directory_id)?;
        let newest = store.newest(LogId::default())?;
        Ok(newest.snapshot.map(|snapshot| snapshot.base().clone()).unwrap_or_default())
    }
}

/// Distinguishes the data of a newer release, which a full repair must not move aside.
fn failed(error: WalError) -> RepairError {
    match error {
        WalError::UnknownFormat { .. } => {
            RepairError::Start(FatalCause::UnknownFormat(error.to_string().into()).into())
        }
        _ => open_failed(error).into(),
    }
}
