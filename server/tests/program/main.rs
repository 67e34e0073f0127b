//! End-to-end tests of the `little-raft` binary, most of which start servers as child processes.
//!
//! They share one test binary because linking is slow. The CPU-heavy tests are in `load`.

// Some imports and helpers are used only by tests that need Linux.
#![cfg_attr(not(target_os = "linux"), allow(unused_imports, dead_code))]

mod accounts;
mod address_spellings;
mod auth;
mod backup;
mod bad_input;
mod bad_requests;
mod certificate_expiry;
mod client;
mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod connections;
mod ctl;
mod dashboard;
mod differential;
mod directory;
mod dispatch;
mod documented;
#[cfg(target_os = "linux")]
mod election_log;
mod etcd_format;
mod etcd_migration;
#[cfg(target_os = "linux")]
mod fsync;
mod gateway;
mod healing;
mod hostile_clients;
mod input;
mod jwt_keys;
mod keep_alive;
mod late_boot;
mod leases;
mod long_requests;
mod maintenance;
mod manifest;
mod members;
mod metrics;
mod migration;
mod permissions;
mod private_files;
mod random_differential;
mod range_stream;
mod recover;
mod rejoining;
mod releases;
#[cfg(target_os = "linux")]
mod reserve;
mod restore_signals;
mod revoked_access;
mod serve;
mod sole_member;
mod stale_state;
mod terminal;
mod tls;
mod tls_rules;
mod tokens;
mod traces;
mod transcript;
mod unread_backups;
mod users;
mod watch;
mod watch_command;
mod witness;
