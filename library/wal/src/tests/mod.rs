//! Tests of the log on a simulated disk with fault injection.

mod basic;
mod corrupt_prefix;
mod crash;
mod disk;
mod faults;
mod harness;
mod identity;
mod neighboring_versions;
mod snapshots;
mod survivor;
mod truncation;
