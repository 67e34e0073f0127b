//! Unit tests of the data structures. The algorithm is tested in `tests/` of this crate.

mod chunks;
mod log;
mod quorum;
