//! Going back: `choose.rs` finds the snapshot for a moment, `replay.rs` applies the entries after it, and `past.rs` begins a group there.

mod access;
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
    /// The newest one that the archive has.
    Newest,
    /// This time by the group's clock. The state has every command that was acknowledged before it, and none that was proposed after it.
    At(SystemTime),
    /// The moment at which the function first returned this number. See [`Archive::write_with_revisions`](crate::Archive::write_with_revisions).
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
