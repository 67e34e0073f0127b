//! Recovery targets.

use std::time::SystemTime;

use crate::names::TimelineId;

/// A recovery target, which identifies a past state of the state machine `M`.
#[derive(Debug)]
#[non_exhaustive]
pub enum RecoveryTarget<M> {
    /// The newest archived state. This target requires that exactly one timeline has not been
    /// superseded by another timeline.
    Newest,
    /// A time on the leader's wall clock. The state includes every command that was acknowledged
    /// before this time, and no command that was proposed after it. While the wall clock differs
    /// from cluster time, the cutoff is accurate to about a second.
    ///
    /// If the time is within the last few seconds, the replay waits until the archive covers that
    /// time.
    At(SystemTime),
    /// A [cluster time](littleraft::status::Status::time), which is unambiguous even if the wall
    /// clock has jumped.
    ClusterTime(SystemTime),
    /// The last state for which the function returns this revision. See
    /// [`Archive::write_with_revisions`](crate::Archive::write_with_revisions).
    ///
    /// This target requires two replays. The first replay finds the entry that increases the
    /// revision beyond the target, and the second stops just before that entry.
    Revision(u64, fn(&M) -> u64),
    /// The starting point of a timeline that a restore has created. Use it to restore the remaining
    /// members of that cluster.
    BeginOf(TimelineId),
}

// Deriving these traits would require `M: Copy`.
impl<M> Copy for RecoveryTarget<M> {}

impl<M> Clone for RecoveryTarget<M> {
    fn clone(&self) -> Self {
        *self
    }
}
