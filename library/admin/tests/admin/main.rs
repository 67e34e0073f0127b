//! Tests of the endpoint and the command-line tool, with real replicas on real threads.
#![cfg(feature = "cli")]

mod auth;
mod backup;
mod commands;
#[cfg(target_os = "linux")]
mod encryption;
mod fixture;
mod groups;
mod input;
mod inspect;
mod killed;
mod limits;
mod metrics;
mod probes;
mod read_replicas;
mod releases;
mod restore;
mod shutdown;
mod successors;
mod tls;
mod upgrade;
