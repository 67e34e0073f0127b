//! Tests of the log on a disk that fails in every way we know.

mod basic;
mod crash;
mod disk;
mod faults;
mod harness;
mod snapshots;
mod survivor;
mod truncation;
