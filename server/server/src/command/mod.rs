//! Commands in the replicated log, and the metadata that the store keeps in addition to the keys.
//! Generated from `proto/command.proto` by `tests/program/generated.rs`.
#![allow(missing_docs, clippy::all, rust_2018_idioms)] // generated; documented in the .proto file

include!("generated/little_raft_command.rs");
