//! Limits the size of this replica's uncommitted commands to what the cluster commits in about a
//! second, so that an import over a slow link does not delay the commands of other replicas.
//!
//! Like TCP Vegas, it attributes the part of a round trip above the lowest one to its own queue.

use std::time::Duration;

use super::backlog::TARGET;

/// Below this size, a delay is probably caused by other replicas or by a disk.
const BYTES_MIN: u64 = 256 << 10;

pub(super) struct ByteWindow {
    bytes: u64,
    lowest_round_trip: Duration,
}

impl ByteWindow {
    pub(super) fn new() -> Self {
        Self { bytes: u64::MAX, lowest_round_trip: Duration::MAX }
    }

    pub(super) fn has_room(&self, uncommitted_bytes: u64) -> bool {
        uncommitted_bytes < self.bytes
    }

    /// Records the time until the commit of the last command in a queue of `queued_bytes`.
    pub(super) fn record_commit(&mut self, round_trip: Duration, queued_bytes: u64) {
        self.lowest_round_trip = self.lowest_round_trip.min(round_trip);
        if queued_bytes >= BYTES_MIN {
            let rounds = TARGET.div_duration_f64(round_trip - self.lowest_round_trip);
            self.bytes = ((queued_bytes as f64 * rounds) as u64).max(BYTES_MIN);
        } else if self.bytes == BYTES_MIN {
            // The queue is short, so the path itself has become slower.
            *self = Self { bytes: 2 * BYTES_MIN, lowest_round_trip: round_trip };
        }
    }
}
