//! The events for observers.

pub(crate) mod collector;
pub(crate) mod peer_faults;
