//! The commands in the replicated log, and what the store keeps beside the keys. The code is generated from
//! `proto/command.proto`; `tests/program/generated.rs` writes it.
#![allow(missing_docs, clippy::all, rust_2018_idioms)] // generated; documented in the .proto file

include!("command/little_raft_command.rs");
