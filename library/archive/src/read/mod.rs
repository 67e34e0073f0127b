//! Going back: `choose.rs` finds the snapshot for a moment, `replay.rs` applies the entries after it, and `past.rs` begins a group there.

mod access;
mod candidate;
mod choose;
mod contents;
mod load;
mod past;
mod replay;

use std::time::SystemTime;

pub use self::contents::{Contents, Overview, Span};
pub use self::past::Past;
use crate::HistoryId;

/// A moment in the past of a state machine `M`.
#[derive(Debug)]
#[non_exhaustive]
pub enum Moment<M> {
    /// The end of the only history that no other one supersedes.
    Newest,
    /// This time by the leader's wall clock. The state has every command that was acknowledged
    /// before it, and none that was proposed after it. While the wall clock differs from cluster
    /// time, this is accurate to about a second.
    ///
    /// For a time in the last few seconds, a replay waits until the archive covers it.
    At(SystemTime),
    /// This [cluster time](little_raft::status::Status::time), which is unambiguous even if the wall clock
    /// has jumped.
    ClusterTime(SystemTime),
    /// The last state in which the function returned this number. See
    /// [`Archive::write_with_revisions`](crate::Archive::write_with_revisions).
    ///
    /// This replays twice, because the first replay has to find the entry that raised the revision.
    Revision(u64, fn(&M) -> u64),
    /// The moment with which this restored history began. The other members of a restored group need it.
    BeginOf(HistoryId),
}

// A derived one would ask the machine to be `Copy`.
impl<M> Copy for Moment<M> {}

impl<M> Clone for Moment<M> {
    fn clone(&self) -> Self {
        *self
    }
}
