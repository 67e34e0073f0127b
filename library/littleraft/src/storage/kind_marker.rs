//! Distinguishes a directory whose state is on disk from one that has lost its snapshots.

use std::path::Path;

use littleraft_wal::Disk;

use super::{Storage, is_present};
use crate::error::StartError;
use crate::state_machine::raw::{Kind, RawStateMachine};

/// An empty file in the data directory of a replica that last ran with a durable state machine.
const FILE_NAME: &str = "durable";

/// Records the kind of `M`. Fails if it is in memory, and only a state on disk has the entries
/// before the log, because a repair would then move intact data aside.
pub(crate) fn check_kind<M: RawStateMachine>(
    disk: &dyn Disk,
    dir: &Path,
    storage: &Storage,
) -> Result<(), StartError> {
    let path = dir.join(FILE_NAME);
    let saved = storage.snapshot.as_ref().map_or(0, |snapshot| snapshot.position.index);
    let recorded = match (is_present(disk, &path)?, M::Kind::IS_DURABLE) {
        (false, true) => disk.replace_file(&path, &[]),
        (true, false) if saved < storage.restored.base.position.index => {
            return Err(StartError::Config(format!(
                "the state of {} is on disk, but this state machine is in memory; nothing was \
                 changed; use `start_durable`, or choose a new `data_dir` while a majority runs, \
                 so that the replica copies its state",
                dir.display()
            )));
        }
        (true, false) => disk.remove(&path),
        _ => Ok(()),
    };
    // The replica must start even on a full disk, and the next start tries again.
    if let Err(error) = recorded {
        tracing::warn!(%error, "cannot update {}", path.display());
    }
    Ok(())
}
