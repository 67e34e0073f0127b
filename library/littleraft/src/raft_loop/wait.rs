//! The time between two steps, and the inputs that end it.
//!
//! A write causes reports from the log and the applier on each replica, most of which only record
//! progress. Those wait for the next step unless something depends on them, which saves a fifth of
//! the CPU time if many replicas run on a host. The workers publish that progress in the status.

use std::future::poll_fn;
use std::task::{Context, Poll};

use futures_util::FutureExt;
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
        let interest = self.core.read(|core| self.interest(core));
        // A host rounds distant deadlines so that replicas share a wakeup, which a new timer for
        // the remaining time would undo.
        if self.timer.as_ref().map(|(at, _)| *at) != interest.deadline {
            self.timer = interest.deadline.map(|at| (at, self.resources.host.sleep_until(at)));
        }
        poll_fn(|context| {
            self.procedures.poll(context);
            if self.has_input(context, &interest)
                || self.timer.take_if(|(_, timer)| timer.poll_unpin(context).is_ready()).is_some()
            {
                return Poll::Ready(());
            }
            self.steps = 0;
            Poll::Pending
        })
        .await;
    }

    fn has_input(&mut self, context: &mut Context<'_>, interest: &Interest) -> bool {
        let wants_progress = interest.wants_progress || self.core.is_awaited();
        self.core.has_outputs()
            || self.incoming.has_item(context)
            || self.reports.has_wanted_item(context, wants_progress)
            || self.requests.has_new(context, !interest.wants_commands)
    }

    fn interest(&self, core: &Core) -> Interest {
        let timers = self.next_timer(core);
        core.timer_hold.expect_step(timers, core.now.monotonic);
        let batch_end = self.proposals.batch_deadline(core);
        if self.depends_on_progress(core) {
            let deadline = batch_end.into_iter().chain(timers).min();
            let wants_commands = batch_end.is_none() || !self.proposals.is_batch_in_flight();
            return Interest { deadline, wants_progress: true, wants_commands };
        }
        // No command waits, so the end of a batch needs a step only if a no-op follows it.
        let noop_at =
            batch_end.zip(self.proposals.send_at(&core.raft)).map(|(end, at)| at.max(end));
        let deadline = noop_at.into_iter().chain(timers).min();
        Interest { deadline, wants_progress: false, wants_commands: true }
    }

    /// Returns whether a completed sync or an applied entry could lead to an output.
    fn depends_on_progress(&self, core: &Core) -> bool {
        core.raft.awaits_sync()
            || core.raft.commit_index() > self.applying
            || self.proposals.has_unsent()
            || self.stopping.is_some()
    }
}
