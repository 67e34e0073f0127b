//! Point-in-time recovery. `choose.rs` finds the snapshot for a recovery target, `replay.rs`
//! applies the entries after it, and `past.rs` creates a new cluster from the result.

mod access;
mod candidate;
mod choose;
mod contents;
mod load;
mod past;
mod replay;
mod target;

pub use self::contents::ArchivedEntry;
pub use self::past::PastState;
pub use self::target::RecoveryTarget;
