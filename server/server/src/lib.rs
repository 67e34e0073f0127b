//! A key-value, config and service-discovery server on Little Raft that etcd clients use unchanged.
//!
//! [`store`] is the replicated state machine, [`api`] answers clients, and [`node`] is the replica between them. [`serve`] starts
//! them all. Each module uses only those below it, in the order of `ARCHITECTURE.md`.

pub mod api;
pub mod backup;
pub mod command;
pub mod config;
pub mod data_dir;
pub mod events;
pub mod metrics;
pub mod node;
pub mod play;
mod port;
pub mod recover;
pub mod serve;
pub mod skip;
mod status;
pub mod store;
pub mod traces;
mod views;
pub mod watch;
mod work;
