//! Startup: resumes a replica from its stored state.

pub(crate) mod open_log;
pub(crate) mod reconcile;
pub(crate) mod start;
