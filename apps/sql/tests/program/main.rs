//! End-to-end tests of the `sql` binary. They share one test binary, so that they run concurrently.

mod archive;
mod client;
mod data_dir;
mod full_disk;
mod limits;
mod operations;
mod port;

/// The path of the binary.
const SQL: &str = env!("CARGO_BIN_EXE_little-raft-sql");
