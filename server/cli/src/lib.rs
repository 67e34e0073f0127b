//! The client commands of `little-raft`. They access servers only through the public API.
//!
//! [`client`] implements some of etcdctl's commands. The server also uses the remaining modules:
//! [`times`] parses durations, [`progress`] displays progress bars, and [`trust`] verifies
//! certificates.

#![forbid(unsafe_code)]

pub mod client;
pub mod progress;
pub mod times;
pub mod trust;
