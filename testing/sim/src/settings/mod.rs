//! The options of a run, and the random settings that all its replicas share.

pub(crate) mod environment;
pub(crate) mod setup;

use std::time::Duration;

use littleraft::config::{Config, Timing};
use littleraft_core::{Entry, Leases};
use littleraft_testing::internal::random::Random;

use self::environment::generate_timing;
use self::setup::TOKEN;
use crate::clock::{generate_drift, leases};
use crate::fault::Faults;

/// The possible values for the number of entries between snapshots.
const SNAPSHOT_ENTRIES: [u64; 5] = [3, 10, 30, 100, 200];
const WITNESSES_SEED: u64 = 0x7769_746e_6573_7365;

pub(crate) struct ClusterSettings {
    /// The random number generator that selects witnesses, if the run has any.
    pub(crate) witnesses: Option<Random>,
    /// Whether each replica runs as a group does, which is the case for every fourth seed.
    pub(crate) is_group: bool,
    /// How often durable state machines persist their state. See [`setup::Setup`].
    pub(crate) store_interval: u64,
    pub(crate) stores_commands: bool,
    pub(crate) timing: Timing,
    /// The maximum clock drift, in parts per million. If leases are enabled, they are configured to
    /// tolerate this drift.
    pub(crate) drift: u64,
    pub(crate) leases: Option<Leases>,
    /// The number of entries between snapshots. If `None`, each replica uses its own random value.
    pub(crate) snapshot_entries: Option<u64>,
}

impl ClusterSettings {
    pub(crate) fn generate(seed: u64, has_disk_faults: bool, random: &mut Random) -> Self {
        // Disk faults have more to corrupt if the state is durable.
        let store_interval =
            if has_disk_faults { random.pick(&[0, 1, 10]) } else { random.pick(&[0, 0, 0, 1, 10]) };
        let stores_commands = store_interval > 0 && random.chance_permille(300);
        let snapshot_entries = random.chance_permille(500).then(|| random.pick(&SNAPSHOT_ENTRIES));
        let timing = generate_timing(random);
        let drift = generate_drift(random);
        // Use a separate random number generator for witnesses, so that selecting them does not
        // change the random sequence of runs that have no witnesses.
        let mut witnesses = Random::new(seed ^ WITNESSES_SEED);
        Self {
            witnesses: witnesses.chance_permille(250).then_some(witnesses),
            is_group: seed.is_multiple_of(4),
            store_interval,
            stores_commands,
            timing,
            drift,
            leases: random.chance_permille(300).then(|| leases(drift)),
            snapshot_entries,
        }
    }

    /// Generates the configuration of one replica.
    pub(crate) fn generate_config(&self, random: &mut Random) -> Config {
        let mut config = Config::default();
        config.token = TOKEN.into();
        config.timeout = Duration::from_secs(2);
        // Room for 10 to 300 empty entries.
        config.catch_up_bytes = random.between(10, 300) * Entry::OVERHEAD_BYTES as u64;
        // The digest interval must span several heartbeats, so that followers can catch up between
        // two digest comparisons. A follower that misses a commit notice waits for the next
        // heartbeat.
        config.digest_interval = Some(self.timing.heartbeat * random.pick(&[10, 50, 1_000]));
        config.allow_growth_from_one = true;
        config.stop_on_divergence = random.chance_permille(500);
        config.retained_entries = Some(random.pick(&[0, 0, 0, 10, 100]));
        config.retained_bytes = Some(random.pick(&[1 << 10, 64 << 20]));
        config.snapshot_rate = random.pick(&[None, Some(1 << 20)]);
        config.snapshot_entries = self.snapshot_entries.or(Some(random.pick(&SNAPSHOT_ENTRIES)));
        config.snapshot_bytes = random.pick(&[0..=1 << 10, 1 << 10..=1 << 20]);
        config
    }

    /// Decides randomly whether the next replica is a witness.
    pub(crate) fn is_next_a_witness(&mut self) -> bool {
        let random = self.witnesses.as_mut();
        random.is_some_and(|random| random.chance_permille(400))
    }
}

/// The options for a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The minimum and maximum number of initial members. If `None`, each seed picks between one
    /// and seven.
    pub replicas: Option<(u64, u64)>,
    /// The allowed faults. Each seed picks its own subset.
    pub faults: Faults,
    /// The duration of the fault phase, in simulated milliseconds.
    pub fault_ms: u64,
    /// Whether to print each event.
    pub trace: bool,
    /// Whether to corrupt, wipe, unmount and swap the disks of any number of members, instead of
    /// injecting the usual faults. Of [`faults`](Self::faults), only `power-cut` applies.
    pub disks: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { replicas: None, faults: Faults::all(), fault_ms: 12_000, trace: false, disks: false }
    }
}
