//! The events for observers.

pub(crate) mod collector;
pub(crate) mod peer_faults;
pub(crate) mod round_trips;
