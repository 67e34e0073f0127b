//! The library's integration tests, which share one binary to reduce build time. Tests that must
//! run in a separate process are in the parent directory.
#![allow(missing_docs)]

#[path = "../common/mod.rs"]
mod common;

mod bad_input;
mod callbacks;
mod conformance;
mod conformance_suites;
mod copied_directories;
mod custom_storage;
mod demotion;
mod digests;
mod durable;
mod durable_machine;
mod encoding;
mod events;
mod export;
mod format_compatibility;
mod heal;
mod identity;
mod idle;
mod io_errors;
mod joining;
mod leadership;
mod lifecycle;
mod member_changes;
mod members;
mod memory;
mod operations;
mod overload;
mod partial_snapshot;
mod peer_requests;
mod poison;
mod read_load;
mod reads;
mod recover;
mod rejected_peers;
mod rejoin;
mod requests;
mod restore;
mod serialization;
mod sessions;
mod shutdown;
mod slow_link;
mod snapshot_resume;
mod snapshots;
mod stores;
mod threads;
mod upgrade;
mod witness;
