//! How a replica goes on from what its storage remembers.

pub(crate) mod missing_state;
pub(crate) mod opened;
pub(crate) mod recovery;
pub(crate) mod start;
mod version;
