//! Startup: resumes a replica from its stored state.

pub(crate) mod missing_state;
pub(crate) mod validate;
pub(crate) mod reconcile;
pub(crate) mod start;
mod version;
