//! End-to-end tests of the `jobs` binary. They share one test binary in order to run concurrently.

mod archive;
mod failover;
mod full_disk;
mod operations;

/// The path of the binary.
const JOBS: &str = env!("CARGO_BIN_EXE_little-raft-jobs");
