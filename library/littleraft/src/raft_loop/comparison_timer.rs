//! Decides when the leader starts a comparison of the replicas' states.

use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{Codec, EntryKind, Instant};

use crate::raft_loop::shared_core::Core;
use crate::runtime::shared_limits::SharedLimits;
use crate::state_machine::replicated::digests::DigestCommand;
use crate::workers::{ApplyProgress, ComparisonNeed};

/// The time between a change and its comparison after a start. It doubles with each comparison, up
/// to the configured interval, so that a developer meets a divergence in the first run.
const FIRST_DELAY: Duration = Duration::from_millis(250);
/// The delay between a member's return and the comparison, so that it can cover several members.
const RETURN_DELAY: Duration = Duration::from_millis(500);
/// How long a missing report is awaited if it would complete a majority.
const REPORT_DELAY: Duration = Duration::from_secs(5);
/// The minimum time between the comparisons that the groups of one process start.
const GROUP_SPACING: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct ComparisonTimer {
    interval: Option<Duration>,
    shared: Option<Arc<SharedLimits>>,
    need: ComparisonNeed,
    pub(super) deadline: Option<Instant>,
    /// The index of the last request, and the applied index. While the applier has not reached the
    /// request, `need` is out of date, and further requests would pile up.
    requested: u64,
    applied: u64,
    /// Whether the deadline is this group's turn, which must not be moved.
    has_turn: bool,
    /// Whether the next comparison runs even if the state is unchanged.
    has_member_returned: bool,
}

impl ComparisonTimer {
    pub(super) fn new(interval: Option<Duration>, shared: Option<Arc<SharedLimits>>) -> Self {
        Self { interval, shared, ..Self::default() }
    }

    /// Discards the timer of the previous term.
    pub(super) fn restart(&mut self, core: &Core) {
        (self.deadline, self.has_turn, self.has_member_returned) = (None, false, false);
        self.requested = 0;
        self.schedule(core);
    }

    pub(super) fn handle_applied(&mut self, core: &Core, progress: &ApplyProgress) {
        if progress.comparison.is_disputed != self.need.is_disputed {
            (self.deadline, self.has_turn) = (None, false);
        }
        (self.need, self.applied) = (progress.comparison, progress.index);
        self.schedule(core);
    }

    /// Compares soon, because the member may have been restored from a copy of its data directory.
    pub(super) fn handle_member_return(&mut self, core: &Core) {
        self.has_member_returned = true;
        self.schedule(core);
    }

    pub(super) fn fire(&mut self, core: &mut Core) {
        let now = core.now.monotonic;
        self.deadline = None;
        let is_needed = self.delay(core).is_some();
        if is_needed && self.need.is_disputed {
            self.request_digests(core, Vec::new());
        } else if is_needed && now >= self.need.not_before {
            self.deadline = self.wait_for_turn(now);
            if self.deadline.is_some() {
                return;
            }
            self.has_member_returned = false;
            // A follower that is out of contact evaluates the comparison when it catches up.
            let processes = core.raft.follower_processes().chain([core.raft.config().process]);
            self.request_digests(core, processes.collect());
        }
        self.has_turn = false;
        self.schedule(core);
    }

    fn request_digests(&mut self, core: &mut Core, processes: Vec<u64>) {
        core.propose_internal(EntryKind::Digest, DigestCommand::Take(processes).to_bytes());
        self.requested = core.raft.last().index;
    }

    fn schedule(&mut self, core: &Core) {
        let Some(delay) = self.delay(core).filter(|_| !self.has_turn) else { return };
        let not_before = if self.need.is_disputed { Instant::ZERO } else { self.need.not_before };
        let deadline = not_before.max(core.now.monotonic + delay);
        self.deadline = Some(self.deadline.map_or(deadline, |earlier| earlier.min(deadline)));
    }

    /// Returns the time until the next request for digests, if one is needed.
    fn delay(&self, core: &Core) -> Option<Duration> {
        let need = self.need;
        let has_peers = core.is_leader() && core.raft.membership().members.len() > 1;
        let is_busy = need.is_hashing || self.applied < self.requested;
        let interval = self.interval.filter(|_| has_peers && need.is_possible && !is_busy)?;
        if need.is_disputed {
            return Some(REPORT_DELAY);
        }
        let delay = if self.has_member_returned {
            RETURN_DELAY
        } else {
            need.is_due.then(|| FIRST_DELAY.saturating_mul(2_u32.saturating_pow(need.count)))?
        };
        // The next request would discard the reports that are still on their way.
        Some(if need.is_unconfirmed { delay.max(REPORT_DELAY) } else { delay }.min(interval))
    }

    /// Reserves a turn among the groups of the process, and returns its time unless it has come.
    fn wait_for_turn(&mut self, now: Instant) -> Option<Instant> {
        let mut next = self.shared.as_ref().filter(|_| !self.has_turn)?.next_comparison.lock();
        let turn = now.max(*next);
        *next = turn + GROUP_SPACING.max(self.need.rest);
        self.has_turn = true;
        (turn > now).then_some(turn)
    }
}
