//! Prevents a cluster that has lost all of its disks from starting empty.

use std::time::Duration;

use littleraft::Builder;
use littleraft::raw::RawStateMachine;

use crate::archive::Archive;
use crate::names::TimelineId;

/// The timeout of one check, during which the replica can neither rejoin nor stop.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

impl Archive {
    /// Makes the replica refuse to [bootstrap](Builder::before_bootstrap) a new cluster while this
    /// archive has data or is unreachable. Call it on every replica that [writes](Self::write) the
    /// archive.
    ///
    /// Such a replica waits for a peer that has the cluster's data. If no initial member has any,
    /// it logs the reason. Restarting, joining, rejoining and starting a restored cluster do not
    /// depend on the archive.
    pub fn attach<M: RawStateMachine>(&self, builder: Builder<M>) -> Builder<M> {
        let mut bucket = self.bucket.child();
        bucket.timeouts.response = CHECK_TIMEOUT;
        builder.before_bootstrap(move || {
            let is_timeline = |dir: &String| {
                dir.parse::<TimelineId>()
                    .is_ok_and(|id| id.to_string() == *dir)
            };
            let reason = match bucket.dirs("") {
                Ok(dirs) if !dirs.iter().any(is_timeline) => return Ok(()),
                Ok(_) => format!(
                    "the archive {} has data. To start a new, empty cluster, use a new archive URL",
                    bucket.url
                ),
                Err(error) => format!("the archive is unreachable and may have data ({error})"),
            };
            Err(format!(
                "{reason}. If a member still has its data, start it. Otherwise, restore the \
                 archive as described in Little Raft's apps/docs/archive.md"
            ))
        })
    }
}
