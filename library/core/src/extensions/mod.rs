//! Optional features, and the handling of faults that the paper and the thesis do not cover.
//!
//! Each extension keeps its state in fields that are private to this directory, and a function of
//! Figure 2 calls it in at most one line, apart from the constructors that list those types.

pub(crate) mod fingerprint;
pub(crate) mod health;
pub(crate) mod leases;
pub(crate) mod lost_data;
pub(crate) mod priority;
pub(crate) mod timeouts;
pub(crate) mod witness;
