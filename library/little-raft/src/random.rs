//! Random numbers for ids and seeds.

use std::hash::{BuildHasher, Hasher, RandomState};

/// A random number, never zero. The standard library seeds each `RandomState` from the system's randomness.
pub fn random() -> u64 {
    RandomState::new().build_hasher().finish().max(1)
}
