//! Commands in the replicated log, and the metadata that the store keeps in addition to the keys.
//! Generated from `proto/command.proto` by `cargo codegen`.
#![allow(missing_docs, clippy::all, rust_2018_idioms)] // generated; documented in the .proto file

include!("generated/little_raft_command.rs");

/// Converts a cluster time to nanoseconds since the Unix epoch.
pub fn to_unix_nanos(time: std::time::SystemTime) -> u64 {
    let since_epoch = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_nanos().try_into().unwrap_or(u64::MAX)
}
