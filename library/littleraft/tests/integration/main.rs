//! The library's integration tests, which share one binary to reduce build time. Tests that must
//! run in a separate process are in the parent directory.
#![allow(missing_docs)]

#[path = "../common/mod.rs"]
mod common;

mod addresses;
mod bad_input;
mod bootstrap;
mod callbacks;
mod conformance;
mod conformance_suites;
mod copied_directories;
mod corruption;
mod custom_disk;
mod digest_upgrades;
mod digests;
mod disk_contract;
mod distant_members;
mod divergence;
mod durable;
mod durable_machine;
mod early_reads;
mod encoding;
mod events;
mod failed_lookups;
mod failures;
mod files;
mod format_compatibility;
mod history;
mod idle;
mod import;
mod initial_state;
mod interrupted_restore;
mod io_errors;
mod joining;
mod leadership;
mod live_repair;
mod member_changes;
mod member_file;
mod members;
mod memory;
mod message_examples;
mod monitoring;
mod neighboring_versions;
mod operations;
mod other_clusters;
mod overload;
#[cfg(unix)]
mod ownership;
mod poison;
mod read_load;
mod read_when;
mod reads;
mod recover;
mod rejoin;
mod repair;
mod restore;
mod retention;
mod secrets;
mod serialization;
mod sessions;
mod settings;
mod shutdown;
mod small_disks;
mod snapshot_resume;
mod snapshots;
mod sole_founder;
mod sole_member;
mod stalled_disks;
mod stores;
mod threads;
mod transport;
mod type_changes;
mod upgrade;
mod versions;
mod witness;
