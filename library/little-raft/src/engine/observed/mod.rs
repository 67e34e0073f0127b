//! The events for observers.

pub(in crate::engine) mod collector;
pub(in crate::engine) mod peer_faults;
pub(in crate::engine) mod round_trips;
pub(in crate::engine) mod stages;
