//! End-to-end tests of the `logs` binary. They share one test binary in order to run concurrently.

mod archive;
mod data_dir;
mod full_disk;
mod policy;
mod tail;
mod tls;
mod web;

/// The path of the binary.
const LOGS: &str = env!("CARGO_BIN_EXE_little-raft-logs");
