//! The client commands of `little-raft`. They access servers only through the public API.
//!
//! [`client`] implements some of etcdctl's commands. The remaining modules are shared by all
//! commands: [`times`] parses durations, and [`progress`] displays progress bars.

#![forbid(unsafe_code)]

pub mod client;
pub mod progress;
pub mod times;
