//! Fetches the state of a member whose log and vote are intact. This does not require a majority.

use std::time::Duration;

use little_raft_engine::{MissingState, SnapshotRejected};

use super::peers::check_source;
use super::{CORRUPT_DATA, Peers, RepairError, Repairer};

impl Repairer {
    /// Makes one attempt to store a snapshot from any other member, from which the next start
    /// continues. `now` is the time since the Unix epoch.
    ///
    /// # Errors
    /// Returns [`RepairError::Waiting`] if no member currently provides a suitable snapshot.
    pub fn fetch_state(
        &self,
        missing: &MissingState,
        cause: &str,
        peers: &dyn Peers,
        now: Duration,
    ) -> Result<(), RepairError> {
        let mut file = self.member_file_for(Some(missing.identity()))?;
        self.try_each(&file, peers, |peer, peer_info| {
            check_source(&peer_info, missing.index_min())?;
            self.make_room(&file, &self.log_dir.join(CORRUPT_DATA), peers)?;
            let download = peers.download(peer, &file.identity, missing.index_min());
            let download = download.map_err(SnapshotRejected::from);
            match download.and_then(|(meta, mut stream)| missing.store(&meta, &mut stream)) {
                Ok(()) => Ok(()),
                Err(SnapshotRejected::ConflictingLog(_)) => Err(RepairError::LastCopy),
                Err(why) => Err(RepairError::Waiting(why.to_string())),
            }
        })?;
        if !file.is_repairing() {
            self.record_repair(&mut file, cause, now, None);
        }
        Ok(())
    }
}
