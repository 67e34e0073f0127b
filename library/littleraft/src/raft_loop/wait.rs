//! The time between two steps, and the inputs that end it.
//!
//! A write causes reports from the log and the applier on each replica, most of which only record
//! progress. If many replicas share a thread, each step starts with a cold cache, so a replica lets
//! those reports wait for its next step unless something depends on them. The workers publish the
//! same progress in the status.

use std::future::poll_fn;
use std::task::Poll;

use littleraft_core::Instant;

use super::RaftLoop;
use crate::raft_loop::shared_core::Core;
use crate::runtime::host::yield_now;
use crate::state_machine::raw::RawStateMachine;

/// The number of steps without a wait after which the loop yields, so that timers fire even if it
/// is never idle.
const YIELD_STEPS: u32 = 16;

/// What ends a wait, apart from messages, urgent reports and requests other than commands.
struct Interest {
    deadline: Option<Instant>,
    wants_progress: bool,
    wants_commands: bool,
}

impl<M: RawStateMachine> RaftLoop<'_, M> {
    /// Runs the procedures until a step is due. Cancel-safe.
    pub(super) async fn wait(&mut self) {
        self.steps += 1;
        if self.steps.is_multiple_of(YIELD_STEPS) {
            yield_now().await;
        }
        let core = self.core.clone();
        let interest = core.read(|core| self.interest(core));
        poll_fn(|context| {
            self.procedures.poll(context);
            let wants_progress = interest.wants_progress || self.core.is_awaited();
            if self.core.has_outputs()
                || self.incoming.has_item(context)
                || self.reports.has_wanted_item(context, wants_progress)
                || self.requests.has_new(context, !interest.wants_commands)
            {
                return Poll::Ready(());
            }
            let host = &*self.resources.host;
            let poll =
                interest.deadline.map_or(Poll::Pending, |at| self.alarm.poll(context, host, at));
            if poll.is_pending() {
                self.steps = 0;
            }
            poll
        })
        .await;
        // On a thread of its own, a timer is cheaper than an early wakeup.
        if !self.is_shared {
            self.alarm.clear();
        }
    }

    fn interest(&mut self, core: &Core) -> Interest {
        let timers = self.next_timer(core);
        core.timer_hold.expect_step(timers, core.now.monotonic);
        let batch_end = self.proposals.batch_deadline(core);
        if self.is_shared && !self.depends_on_progress(core) {
            // The end of a batch without commands needs no step.
            let noop = batch_end.and_then(|end| Some(self.proposals.send_at(&core.raft)?.max(end)));
            let deadline = noop.into_iter().chain(timers).min();
            return Interest { deadline, wants_progress: false, wants_commands: true };
        }
        Interest {
            deadline: batch_end.into_iter().chain(timers).min(),
            wants_progress: true,
            wants_commands: batch_end.is_none() || !self.proposals.is_batch_in_flight(),
        }
    }

    /// Returns whether a completed sync or an applied entry could lead to an output.
    fn depends_on_progress(&self, core: &Core) -> bool {
        core.raft.awaits_sync()
            || core.raft.commit_index() > self.applying
            || self.proposals.has_unsent()
            || self.stopping.is_some()
    }
}
