//! Detects that the leader's state machine has stalled, and transfers leadership to another
//! replica.
//!
//! A stall alone does not justify a transfer, because a slow command is slow on every replica. The
//! leader therefore waits until another voter has applied the entries on which the leader is
//! stalled, and has stayed ahead for several election timeouts.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use littleraft_core::message::AppendEntriesReply;
use littleraft_core::{Input, MemberId, Now};

use super::Engine;
use crate::event::Event;
use crate::raw::RawStateMachine;

/// A state machine is considered stalled after this many election timeouts without progress. A
/// successor must also have been ahead of the leader for at least this long.
const STALL_TIMEOUTS: u64 = 5;
/// The minimum number of election timeouts between an election or a transfer and the next transfer.
const TRANSFER_TIMEOUTS: u64 = 10;
/// How long the encoding of a snapshot counts as progress, in nanoseconds. It may be deadlocked.
const ENCODING_MAX: u64 = 60_000_000_000;

/// The state of stall detection. Times are on the monotonic clock.
#[derive(Default)]
pub(super) struct Stall {
    /// The applier's current work, or `None` while it is idle.
    work: Option<Work>,
    /// Whether the stall has been reported to the Raft core.
    is_reported: bool,
    /// When leadership last changed, or a transfer was last started.
    pub(super) last_transfer: u64,
    /// Set by the applier while it encodes a snapshot, which counts as progress.
    is_encoding: Arc<AtomicBool>,
    /// When that flag was last found to be clear.
    not_encoding_at: u64,
}

struct Work {
    /// When the applier received the work, or last made progress.
    since: u64,
    /// The last index that the applier had received at the time `since`. The applier may be stalled
    /// on any entry up to this index, so a follower that has not applied this index yet may be
    /// stalled on the same entry as the leader.
    end: u64,
    /// When a follower first reported that it has applied `end`.
    overtaken_at: Option<u64>,
}

impl<M: RawStateMachine> Engine<M> {
    pub(crate) fn watch_encoding(&mut self, is_encoding: Arc<AtomicBool>) {
        self.stall.is_encoding = is_encoding;
    }

    /// Stalls do not depend on the network, so their limits ignore the effective election timeout.
    fn configured_timeout(&self) -> u64 {
        self.raft.config().timing.election.as_nanos() as u64
    }

    /// Restarts the stall timer, because the applier has made progress or is no longer idle.
    pub(super) fn restart_stall_timer(&mut self, now: Now) {
        self.stall.work = (self.applying > self.applied.index).then_some(Work {
            since: now.monotonic,
            end: self.applying,
            overtaken_at: None,
        });
    }

    /// Reports the start or end of a stall to the Raft core, so that no leader selects a stalled
    /// replica as its successor. The check needs no timer of its own, because it always runs before
    /// this replica sends a reply.
    pub(super) fn report_stall(&mut self, now: Now) {
        if !self.stall.is_encoding.load(Ordering::Relaxed) {
            self.stall.not_encoding_at = now.monotonic;
        } else if now.monotonic < self.stall.not_encoding_at + ENCODING_MAX {
            self.restart_stall_timer(now);
        }
        let limit = STALL_TIMEOUTS * self.configured_timeout();
        let work = self.stall.work.as_ref();
        let is_stalled = work.is_some_and(|work| now.monotonic >= work.since + limit);
        if mem::replace(&mut self.stall.is_reported, is_stalled) != is_stalled {
            self.raft.step(now, Input::ApplyStalled(is_stalled));
        }
    }

    /// Transfers leadership to the sender of `reply` if the sender's state machine is substantially
    /// ahead of the leader's.
    pub(super) fn transfer_if_stalled(
        &mut self,
        now: Now,
        from: MemberId,
        reply: &AppendEntriesReply,
    ) {
        let election = self.configured_timeout();
        let Some(work) = self
            .stall
            .work
            .as_mut()
            .filter(|work| reply.applied >= work.end)
        else {
            return;
        };
        let is_eligible = reply.is_eligible_to_lead
            && self.raft.membership().may_lead(from)
            && self.raft.followers().any(|follower| follower.id == from);
        if !is_eligible {
            return;
        }
        let overtaken_at = *work.overtaken_at.get_or_insert(now.monotonic);
        // Before transferring leadership, give the leader at least twice as much time as the
        // follower needed to apply the same entries.
        let lead = (STALL_TIMEOUTS * election).max(overtaken_at.saturating_sub(work.since));
        let allowed_at = self.stall.last_transfer + TRANSFER_TIMEOUTS * election;
        if now.monotonic < allowed_at.max(overtaken_at + lead) {
            return;
        }
        self.stall.last_transfer = now.monotonic;
        self.events.add(Event::ApplyStalled {
            applied: self.applied.index,
            duration: Duration::from_nanos(now.monotonic - work.since),
            successor: from.replica,
        });
        self.raft
            .step(now, Input::TransferLeadership(Some(from.replica)));
    }
}
