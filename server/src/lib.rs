//! An etcd-compatible key-value server for configuration and service discovery, built on Little
//! Raft.
//!
//! [`store`] is the replicated state machine, [`api`] serves clients, and [`node`] is the replica
//! that connects them. [`serve`] starts all three. Modules are layered as described in
//! `server/docs/server-design.md`.

#![forbid(unsafe_code)]

pub mod api;
pub mod backup;
mod barrier;
pub mod command;
pub mod config;
pub mod data_dir;
pub mod metrics;
pub mod node;
mod port;
pub mod recover;
pub mod serve;
mod status;
pub mod store;
mod tls;
pub mod traces;
pub mod watch;
mod work;
