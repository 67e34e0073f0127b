//! Decides when the leader starts a comparison of the replicas' states.

use std::time::Duration;

use littleraft_core::{Codec, EntryKind, Instant};

use crate::raft_loop::shared_core::Core;
use crate::runtime::turns::Chore;
use crate::state_machine::replicated::digests::DigestCommand;
use crate::workers::{ApplyProgress, ComparisonNeed};

/// The time between a change and its comparison after a start. It doubles with each comparison, up
/// to the configured interval, so that a developer meets a divergence in the first run.
const FIRST_DELAY: Duration = Duration::from_millis(250);
/// The delay between a member's return and the comparison, so that it can cover several members.
const RETURN_DELAY: Duration = Duration::from_millis(500);
/// How long a missing report is awaited if it would complete a majority.
const REPORT_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ComparisonTimer {
    interval: Option<Duration>,
    need: ComparisonNeed,
    pub(super) deadline: Option<Instant>,
    /// The index of the last request, and the applied index. While the applier has not reached the
    /// request, `need` is out of date, and further requests would pile up.
    requested: u64,
    applied: u64,
    /// Whether a comparison is due, and waits for its turn.
    is_waiting: bool,
    /// Whether the next comparison runs even if the state is unchanged.
    has_member_returned: bool,
}

impl ComparisonTimer {
    pub(super) fn new(interval: Option<Duration>) -> Self {
        Self { interval, ..Self::default() }
    }

    /// Discards the timer of the previous term.
    pub(super) fn restart(&mut self, core: &Core) {
        (self.deadline, self.has_member_returned, self.requested) = (None, false, 0);
        self.schedule(core);
    }

    pub(super) fn handle_applied(&mut self, core: &Core, progress: &ApplyProgress) {
        if progress.comparison.is_disputed != self.need.is_disputed {
            self.deadline = None;
        }
        (self.need, self.applied) = (progress.comparison, progress.index);
        self.schedule(core);
    }

    /// Compares soon, because the member may have been restored from a copy of its data directory.
    pub(super) fn handle_member_return(&mut self, core: &Core) {
        self.has_member_returned = true;
        self.schedule(core);
    }

    /// Returns the chore if a comparison is due, whose turn [starts](Self::start) it.
    pub(super) fn fire(&mut self, core: &mut Core) -> Option<Chore> {
        self.deadline = None;
        let is_needed = self.delay(core).is_some();
        if is_needed && self.need.is_disputed {
            self.request_digests(core, Vec::new());
        } else if is_needed && core.now.monotonic >= self.need.not_before {
            self.is_waiting = true;
            return Some(Chore::Compare(self.need.rest));
        }
        self.schedule(core);
        None
    }

    pub(super) fn start(&mut self, core: &mut Core) {
        self.is_waiting = false;
        if self.delay(core).is_some() && !self.need.is_disputed {
            self.has_member_returned = false;
            // A follower that is out of contact evaluates the comparison when it catches up.
            let processes = core.raft.follower_processes().chain([core.raft.config().process]);
            self.request_digests(core, processes.collect());
        }
        self.schedule(core);
    }

    fn request_digests(&mut self, core: &mut Core, processes: Vec<u64>) {
        core.propose_internal(EntryKind::Digest, DigestCommand::Take(processes).to_bytes());
        self.requested = core.raft.last().index;
    }

    fn schedule(&mut self, core: &Core) {
        let Some(delay) = self.delay(core) else { return };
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
        if need.is_disputed || self.is_waiting {
            return need.is_disputed.then_some(REPORT_DELAY);
        }
        let delay = if self.has_member_returned {
            RETURN_DELAY
        } else {
            need.is_due.then(|| FIRST_DELAY.saturating_mul(2_u32.saturating_pow(need.count)))?
        };
        // The next request would discard the reports that are still on their way.
        Some(if need.is_unconfirmed { delay.max(REPORT_DELAY) } else { delay }.min(interval))
    }
}
