//! End-to-end tests of the `jobs` binary. They share one test binary in order to run concurrently.

#[path = "../../../common/tests/common/mod.rs"]
mod common;

mod archive;
mod failover;
mod full_disk;
mod operations;
