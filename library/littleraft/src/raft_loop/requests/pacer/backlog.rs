//! Limits this replica's commands, so that the unapplied entries of all replicas together take
//! about one second to apply. Further commands wait here, before they enter the log.
//!
//! Each replica measures what its own commands cost the local state machine, and counts its own
//! part of the backlog twice. A replica with a larger part therefore stops first, so that the
//! overloaded replicas converge on equal parts, and leave room for the others. Switches share their
//! buffers in this way (dynamic thresholds).
//!
//! A cost is only known once a command has been applied, so a *window* also limits the number of
//! unapplied commands. It starts small and grows as commands are applied, like TCP's slow start.

use std::collections::VecDeque;
use std::time::Duration;

use littleraft_core::{Instant, Raft, State};

use crate::raft_loop::shared_core::Core;

/// The backlog of two overloaded replicas. One causes 0.75 times as much, and many up to 1.5 times.
pub(super) const TARGET: Duration = Duration::from_secs(1);
/// A command only enters a backlog that takes at most this fraction of its timeout.
const TIMEOUT_SHARE: u32 = 5;
/// A command is only sent if this multiple of its expected latency remains until its deadline, so
/// that it is unlikely to time out with an unknown outcome.
const MARGIN: u32 = 3;
/// The limit on how much one commit raises the round trip, apart from doubling it.
const ROUND_TRIP_STEP: Duration = Duration::from_millis(50);
const WINDOW_MIN: usize = 8;
/// The factor by which a full window grows when all its commands have been applied.
const GROWTH: usize = 4;
/// The number of round trips for which an unused window is kept, since regrowing it takes several.
const UNUSED_ROUND_TRIPS: u32 = 50;

/// The time limits of a command.
#[derive(Clone, Copy, Default)]
pub(crate) struct TimeLimits {
    pub(crate) deadline: Instant,
    max_backlog: Duration,
}

impl TimeLimits {
    pub(crate) fn new(now: Instant, timeout: Duration) -> Self {
        Self { deadline: now + timeout, max_backlog: TARGET.min(timeout / TIMEOUT_SHARE) }
    }
}

/// The part of the backlog that this replica has proposed.
pub(super) struct Backlog {
    /// The indexes of the commands that are committed, but not applied.
    committed: VecDeque<u64>,
    /// The recent average of the time per command.
    cost: Duration,
    /// The recent time from sending a command to its commit.
    round_trip: Duration,
    window: usize,
    used_at: Instant,
}

impl Backlog {
    pub(super) fn new() -> Self {
        let committed = VecDeque::new();
        Self {
            committed,
            cost: Duration::ZERO,
            round_trip: Duration::ZERO,
            window: WINDOW_MIN,
            used_at: Instant::ZERO,
        }
    }

    /// Returns whether the `next` command may follow the `uncommitted` ones that were sent.
    pub(super) fn has_room(&self, raft: &Raft, uncommitted: usize, next: TimeLimits) -> bool {
        // A leader with a fault rejects the command, and names the cause.
        (raft.state() == State::Leader && !raft.is_eligible_to_lead())
            || self.committed.len() + uncommitted < self.window
                && self.time(raft, uncommitted) <= next.max_backlog
    }

    /// Returns whether the `next` command has waited too long. A new command is never late.
    pub(super) fn is_late(&self, core: &Core, uncommitted: usize, next: TimeLimits) -> bool {
        let remaining = (next.deadline - core.now.monotonic) / MARGIN;
        remaining < next.max_backlog
            && remaining < self.round_trip.max(self.time(&core.raft, uncommitted))
    }

    /// Returns the weighted time of the backlog. Other entries may be much cheaper, so they count
    /// at most as if each member had proposed as much as this one.
    fn time(&self, raft: &Raft, uncommitted: usize) -> Duration {
        let own = self.committed.len() + uncommitted;
        // Forwarded commands may not be in the local log yet.
        let last = raft.last().index.max(raft.commit_index() + uncommitted as u64);
        let all = (last - raft.last_applied()) as usize;
        times(self.cost, own + all.min(own * raft.membership().members.len())) / 3 * 2
    }

    /// Records the commit of the commands at `indexes`, the oldest of which took `round_trip`.
    pub(super) fn record_commit(
        &mut self,
        round_trip: Duration,
        indexes: impl Iterator<Item = u64>,
    ) {
        self.committed.extend(indexes);
        // The estimate rises gradually, because one outage does not predict the next round trip.
        self.round_trip = round_trip.min(2 * self.round_trip + ROUND_TRIP_STEP);
    }

    /// Records that the entries up to `index` are applied, of which this replica's took `time`.
    pub(super) fn record_applied(&mut self, index: u64, time: Duration, uncommitted: usize) {
        let was_full = self.committed.len() + uncommitted >= self.window;
        let count = self.committed.partition_point(|committed| *committed <= index);
        if count == 0 {
            return;
        }
        self.committed.drain(..count);
        // The average spans the previous round of the window, so that one pause has little effect.
        let previous = self.window / GROWTH;
        self.cost = times(self.cost, previous).saturating_add(time) / (previous + count) as u32;
        if was_full {
            self.window += (GROWTH - 1) * count;
        }
        // With slow commands, the time is the limit, and the window only follows it.
        let affordable = (2 * TARGET).div_duration_f64(self.cost) as usize;
        self.window = self.window.min(affordable).max(WINDOW_MIN);
    }

    /// Shrinks a mostly unused window, because the next burst may cost much more.
    pub(super) fn expire_window(&mut self, core: &Core, uncommitted: usize, unsent: usize) {
        let now = core.now.monotonic;
        let own = self.committed.len() + uncommitted;
        let unused_max = core.raft.election_timeout().max(UNUSED_ROUND_TRIPS * self.round_trip);
        if now >= self.used_at + unused_max {
            self.window = self.window.min(2 * own).max(WINDOW_MIN);
        }
        if own + unsent >= self.window / GROWTH {
            self.used_at = now;
        }
    }
}

fn times(cost: Duration, count: usize) -> Duration {
    cost.saturating_mul(count.try_into().unwrap_or(u32::MAX))
}
