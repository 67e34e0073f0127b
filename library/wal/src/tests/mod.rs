//! Tests of the log on a simulated disk with fault injection.

mod basic;
mod corrupt_prefix;
mod crash;
mod disk;
mod faults;
mod format_12;
mod harness;
mod identity;
mod journal;
mod neighboring_versions;
mod snapshots;
mod survivor;
mod truncation;
mod zeros;
