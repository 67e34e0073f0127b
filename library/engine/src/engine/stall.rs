//! Detects a stalled state machine, and moves leadership away from it.
//!
//! A stall alone is no reason for a transfer, because a slow command is slow on every replica.
//! The leader waits until a voter has completed the work that the leader is stuck in, and has held
//! that lead for a substantial time.

use std::mem;
use std::time::Duration;

use little_raft_core::message::AppendEntriesReply;
use little_raft_core::{Input, Now, ReplicaId};

use super::Engine;
use crate::event::Event;
use crate::raw::RawStateMachine;

/// A state machine is stalled after this many election timeouts without progress. It is also the
/// minimum time by which a successor must be ahead.
const STALL_TIMEOUTS: u64 = 5;
/// The minimum number of election timeouts between an election or a transfer and the next transfer.
const TRANSFER_TIMEOUTS: u64 = 10;

/// The state of stall detection. Times are on the monotonic clock.
#[derive(Default)]
pub(super) struct Stall {
    /// The applier's current work, or `None` while it is idle.
    work: Option<Work>,
    /// Whether the stall has been reported to the Raft core.
    is_reported: bool,
    /// When leadership last changed, or a transfer was last started.
    pub(super) last_transfer: u64,
}

struct Work {
    /// When the applier received the work, or last made progress.
    since: u64,
    /// The last index that the applier had received by then. It may be stuck in any entry up to
    /// this one, so a follower with a lower applied index may be stuck in the same entry.
    end: u64,
    /// When a follower first reported that it has applied `end`.
    overtaken_at: Option<u64>,
}

impl<M: RawStateMachine> Engine<M> {
    /// Restarts the stall timer, because the applier has made progress or is no longer idle.
    pub(super) fn restart_stall_timer(&mut self, now: Now) {
        self.stall.work = (self.applying > self.applied.index).then_some(Work {
            since: now.monotonic,
            end: self.applying,
            overtaken_at: None,
        });
    }

    /// Reports the start or end of a stall to the algorithm, so that no leader selects a stalled
    /// replica as its successor. It needs no deadline, because it runs before any reply is sent.
    pub(super) fn report_stall(&mut self, now: Now) {
        let limit = STALL_TIMEOUTS * self.election_nanos();
        let work = self.stall.work.as_ref();
        let is_stalled = work.is_some_and(|work| now.monotonic >= work.since + limit);
        if mem::replace(&mut self.stall.is_reported, is_stalled) != is_stalled {
            self.raft.step(now, Input::ApplyStalled(is_stalled));
        }
    }

    /// Transfers leadership to the sender of `reply` if it is substantially ahead in applying.
    pub(super) fn transfer_if_stalled(
        &mut self,
        now: Now,
        from: ReplicaId,
        reply: &AppendEntriesReply,
    ) {
        let election = self.election_nanos();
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
        // The leader gets at least twice the time that the follower needed.
        let lead = (STALL_TIMEOUTS * election).max(overtaken_at.saturating_sub(work.since));
        let allowed_at = self.stall.last_transfer + TRANSFER_TIMEOUTS * election;
        if now.monotonic < allowed_at.max(overtaken_at + lead) {
            return;
        }
        self.stall.last_transfer = now.monotonic;
        self.events.add(Event::ApplyStalled {
            applied: self.applied.index,
            duration: Duration::from_nanos(now.monotonic - work.since),
            successor: from,
        });
        self.raft.step(now, Input::TransferLeadership(Some(from)));
    }
}
