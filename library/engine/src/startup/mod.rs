//! Startup: resumes a replica from its stored state.

mod import;
pub(crate) mod reconcile;
pub(crate) mod start;
pub(crate) mod validate;
