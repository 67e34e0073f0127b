//! Unit tests of the data structures. The algorithm is tested in `tests/` of this crate.

mod chunks;
#[cfg(debug_assertions)]
mod invariants;
mod log;
mod number_generator;
mod quorum;
