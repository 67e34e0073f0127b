//! End-to-end tests of the `logs` binary. They share one test binary in order to run concurrently.

#[path = "../../../common/tests/common/mod.rs"]
mod common;

mod archive;
mod data_dir;
mod full_disk;
mod policy;
mod tail;
mod tls;
mod web;
