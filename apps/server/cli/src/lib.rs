//! The client commands and the demo of `little-raft`. They access servers only through the public
//! API.
//!
//! [`client`] implements etcdctl's commands, [`demo`] runs a local three-replica cluster, and
//! [`page`] collects the cluster state for the dashboard. The remaining modules are shared by all
//! commands: [`times`] parses durations, and [`progress`] displays progress bars.

pub mod client;
pub mod demo;
pub mod progress;
pub mod times;
