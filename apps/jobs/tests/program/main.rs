//! End-to-end tests of the `jobs` binary. They share one test binary in order to run concurrently.

mod archive;
mod failover;
mod full_disk;
mod operations;
