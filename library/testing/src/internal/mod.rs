//! The simulated host, network and disk, which the test cluster shares with the project's own
//! simulator. These items may change in any release.

// These types hold futures and whole files, which are of no use in debug output.
#![allow(missing_debug_implementations)]

pub mod disk;
pub mod executor;
pub mod network;
pub mod random;
