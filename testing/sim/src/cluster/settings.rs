//! The random settings that all replicas of a run share.

use std::time::Duration;

use littleraft::config::{Config, Timing};
use littleraft_core::{Entry, Leases};

use super::environment::generate_timing;
use super::setup::TOKEN;
use crate::clock::{generate_drift, leases};
use crate::random::Random;

/// The possible values for the number of entries between snapshots.
const SNAPSHOT_ENTRIES: [u64; 5] = [3, 10, 30, 100, 200];
const WITNESSES_SEED: u64 = 0x7769_746e_6573_7365;

pub(super) struct ClusterSettings {
    /// The random number generator that selects witnesses, if the run has any.
    pub(super) witnesses: Option<Random>,
    /// How often durable state machines persist their state. See [`super::setup::Setup`].
    pub(super) stored_every: u64,
    pub(super) stores_commands: bool,
    pub(super) timing: Timing,
    /// The maximum clock drift, in parts per million. If leases are enabled, they are configured to
    /// tolerate this drift.
    pub(super) drift: u64,
    pub(super) leases: Option<Leases>,
    /// The number of entries between snapshots. If `None`, each replica uses its own random value.
    pub(super) snapshot_entries: Option<u64>,
}

impl ClusterSettings {
    pub(super) fn generate(seed: u64, has_disk_faults: bool, random: &mut Random) -> Self {
        let stored_every = random.pick(&[0, 0, 0, 1, 10][2 * usize::from(has_disk_faults)..]);
        let stores_commands = stored_every > 0 && random.chance(300);
        let snapshot_entries = random.chance(500).then(|| random.pick(&SNAPSHOT_ENTRIES));
        let timing = generate_timing(random);
        let drift = generate_drift(random);
        // Use a separate random number generator for witnesses, so that selecting them does not
        // change the random sequence of runs that have no witnesses.
        let mut witnesses = Random::new(seed ^ WITNESSES_SEED);
        Self {
            witnesses: witnesses.chance(250).then_some(witnesses),
            stored_every,
            stores_commands,
            timing,
            drift,
            leases: random.chance(300).then(|| leases(drift)),
            snapshot_entries,
        }
    }

    /// Generates the configuration of one replica.
    pub(super) fn generate_config(&self, random: &mut Random) -> Config {
        let mut config = Config::default();
        config.token = TOKEN.into();
        config.timeout = Duration::from_secs(2);
        // Room for 10 to 300 empty entries.
        config.catch_up_bytes = random.between(10, 300) * Entry::OVERHEAD_BYTES as u64;
        // The digest interval must span several heartbeats, so that followers can catch up between
        // two digest comparisons. A follower that misses a commit notice waits for the next heartbeat.
        config.digest_interval = self.timing.heartbeat * random.pick(&[10, 50, 1_000]);
        config.stop_on_divergence = true;
        config.retained_entries = Some(random.pick(&[0, 0, 0, 10, 100]));
        config.retained_bytes = Some(random.pick(&[1 << 10, 64 << 20]));
        config.snapshot_rate = random.pick(&[None, Some(1 << 20)]);
        config.snapshot_entries = self
            .snapshot_entries
            .unwrap_or(random.pick(&SNAPSHOT_ENTRIES));
        config.snapshot_bytes = random.pick(&[0..=1 << 10, 1 << 10..=1 << 20]);
        config
    }

    /// Decides randomly whether the next replica is a witness.
    pub(super) fn is_next_a_witness(&mut self) -> bool {
        let random = self.witnesses.as_mut();
        random.is_some_and(|random| random.chance(400))
    }
}
