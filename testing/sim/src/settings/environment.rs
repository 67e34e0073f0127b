//! The parameters of a run: failure rates, latencies and limits. They are derived from the seed.

use std::time::Duration;

use littleraft::config::Timing;
use littleraft_core::Config;
use littleraft_testing::internal::random::Random;

use crate::clock::{MICRO, MILLI};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Environment {
    /// Whether all latencies are fixed and all replicas start simultaneously, so that only their
    /// randomized timeouts differ.
    pub(crate) is_symmetric: bool,
    /// The rates of message loss, duplication and delay, per thousand messages.
    pub(crate) loss: u64,
    pub(crate) duplicates: u64,
    pub(crate) late: u64,
    pub(crate) delay_max: u64,
    pub(crate) late_max: u64,
    /// The maximum disk write latency.
    pub(crate) sync_max: u64,
    /// The maximum log read latency.
    pub(crate) read_max: u64,
    /// The maximum time before a crashed replica restarts.
    pub(crate) downtime_max: u64,
    pub(crate) fault_interval_max: u64,
    /// The rate of transient errors in the fault phase, per thousand applied commands.
    pub(crate) apply_errors: u64,
    max_message_bytes: usize,
    max_in_flight_bytes: usize,
    max_in_flight_messages: usize,
    max_uncommitted_bytes: usize,
    max_cache_bytes: usize,
    max_apply_bytes: usize,
}

impl Environment {
    pub(crate) fn generate(random: &mut Random) -> Self {
        let is_symmetric = random.chance_permille(50);
        let fault_factor = u64::from(!is_symmetric);
        Self {
            is_symmetric,
            loss: random.pick(&[0, 20, 100]) * fault_factor,
            duplicates: random.pick(&[0, 20, 200]) * fault_factor,
            late: random.pick(&[0, 30, 100]) * fault_factor,
            delay_max: random.pick(&[500, 500, 5_000]) * MICRO,
            late_max: random.pick(&[200, 2_000]) * MILLI,
            sync_max: random.pick(&[1, 1, 10]) * MILLI,
            downtime_max: random.pick(&[20, 200, 2_000]) * MILLI,
            fault_interval_max: random.pick(&[200, 500, 900]) * MILLI,
            apply_errors: random.pick(&[0, 0, 5, 50]) * fault_factor,
            max_message_bytes: random.pick(&[1, 200, 4 << 10]),
            max_in_flight_bytes: random.pick(&[500, 16 << 10]),
            max_in_flight_messages: random.pick(&[1, 2, 8]),
            max_uncommitted_bytes: random.pick(&[1_000, 10_000, 1 << 20]),
            max_cache_bytes: random.pick(&[0, 300, 8 << 10]),
            max_apply_bytes: random.pick(&[1, 200, 2 << 10]),
            read_max: if is_symmetric { MILLI } else { random.pick(&[1, 1, 100, 2_000]) * MILLI },
        }
    }

    /// Picks a duration between `min` and `max`.
    pub(crate) fn delay(&self, random: &mut Random, min: u64, max: u64) -> u64 {
        if self.is_symmetric { max } else { random.between(min, max) }
    }

    /// Returns whether the limit on uncommitted bytes is low enough for the clients to reach it.
    pub(crate) fn has_low_uncommitted_limit(&self) -> bool {
        self.max_uncommitted_bytes < 1 << 20
    }

    /// Returns whether the entry cache is disabled, so that committed entries are read from disk.
    pub(crate) fn has_no_cache(&self) -> bool {
        self.max_cache_bytes == 0
    }

    pub(crate) fn limit(&self, config: Config) -> Config {
        Config {
            max_message_bytes: self.max_message_bytes,
            max_in_flight_bytes: self.max_in_flight_bytes,
            max_in_flight_messages: self.max_in_flight_messages,
            max_uncommitted_bytes: self.max_uncommitted_bytes,
            max_cache_bytes: self.max_cache_bytes,
            max_apply_bytes: self.max_apply_bytes,
            ..config
        }
    }

    /// Returns these parameters without message loss, duplication or long delays.
    pub(crate) fn without_loss(self) -> Self {
        Self { loss: 0, duplicates: 0, late: 0, ..self }
    }

    /// Returns these parameters with frequent message loss, duplication and long delays.
    pub(crate) fn with_loss(self) -> Self {
        Self { loss: 100, duplicates: 200, late: 200, ..self }
    }

    /// Returns these parameters with a replication window that suits a long round trip.
    pub(crate) fn with_high_throughput(self) -> Self {
        Self {
            max_message_bytes: 64 << 10,
            max_in_flight_bytes: 16 << 20,
            max_in_flight_messages: 256,
            ..self
        }
    }

    /// Returns these parameters with limits that a few hundred commands do not reach.
    pub(crate) fn with_room_for_bursts(self) -> Self {
        Self { max_uncommitted_bytes: 64 << 20, max_apply_bytes: 4 << 20, ..self }
    }

    /// Returns the parameters for the fault-free phase, which has only short delays.
    pub(crate) fn calm(self) -> Self {
        Self {
            delay_max: self.delay_max.min(2 * MILLI),
            sync_max: self.sync_max.min(2 * MILLI),
            read_max: MILLI,
            ..self.without_loss()
        }
    }
}

pub(crate) fn generate_timing(random: &mut Random) -> Timing {
    let election = random.pick(&[100, 200, 400]);
    Timing {
        heartbeat: Duration::from_millis(election / random.pick(&[2, 3, 5])),
        election: Duration::from_millis(election),
    }
}
