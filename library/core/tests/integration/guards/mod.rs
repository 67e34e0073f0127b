//! Tests for individual conditions in the handling of data directories, removals, lost entries and
//! leases. Each test puts a single replica into a state that would take a long scenario to reach.

mod directories;
mod leases;
mod lost_entries;
mod removal;
mod replica;
