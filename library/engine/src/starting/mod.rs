//! Startup: resumes a replica from its stored state.

pub(crate) mod missing_state;
pub(crate) mod opened;
pub(crate) mod recovery;
pub(crate) mod start;
mod version;
