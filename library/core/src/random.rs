//! Seeded random numbers for election timeouts.

use core::time::Duration;

use crate::Config;
use crate::time::nanos;

/// A SplitMix64 generator, which produces the same sequence on every platform.
///
/// The sequence must not change, because the simulator's seeds depend on it. A generator from
/// another crate could change it in any release.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Random(pub(crate) u64);

impl Random {
    /// Mixes the replica id and process id into the seed, so that replicas with the same
    /// seed get different timeouts.
    pub(crate) fn new(config: &Config) -> Self {
        let id = config.id.replica.0.rotate_left(32);
        let process = config.process.rotate_left(16);
        Self(config.seed ^ id ^ process)
    }

    /// Returns a duration below `bound`.
    pub(crate) fn duration_below(&mut self, bound: Duration) -> Duration {
        Duration::from_nanos(self.below(nanos(bound)))
    }

    /// Returns a number below `bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound.max(1)
    }
}
