//! Random numbers for ids and seeds.

use std::hash::{BuildHasher, Hasher, RandomState};

/// Returns a nonzero random number. The standard library seeds each `RandomState` from the
/// operating system.
pub fn random() -> u64 {
    RandomState::new().build_hasher().finish().max(1)
}
