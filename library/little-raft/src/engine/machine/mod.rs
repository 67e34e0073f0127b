//! The replicated state: the user's state machine, the sessions beside it, and the group's time.

pub(in crate::engine) mod applier;
pub(in crate::engine) mod digests;
pub(in crate::engine) mod group_clock;
pub(in crate::engine) mod replicated;
pub(in crate::engine) mod retry;
pub(in crate::engine) mod sessions;
pub(in crate::engine) mod skips;
