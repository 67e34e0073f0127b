//! How a replica goes on from what its storage remembers.

pub(in crate::engine) mod missing_state;
pub(in crate::engine) mod opened;
pub(in crate::engine) mod recovery;
pub(in crate::engine) mod start;
