//! The seeds of tests with random faults.

use std::env;
use std::ops::RangeInclusive;

/// Returns `count` seeds from 1, unless `LITTLE_RAFT_SEED` sets the first seed or
/// `LITTLE_RAFT_SEEDS` their number.
///
/// # Panics
/// Panics if one of these variables is not a number.
pub fn seeds(count: u64) -> RangeInclusive<u64> {
    let number = |name, default| env::var(name).map_or(default, |text| text.parse().expect(name));
    let first = number("LITTLE_RAFT_SEED", 1);
    first..=first + number("LITTLE_RAFT_SEEDS", count) - 1
}
