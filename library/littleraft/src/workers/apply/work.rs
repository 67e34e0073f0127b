//! The applier's work, and the order in which it is done.

use std::collections::VecDeque;

use littleraft_core::{Apply, SnapshotMeta};

use super::waiter::Waiters;
use super::{Applier, StateRead};
use crate::error::{StopReason, Unavailable};
use crate::runtime::channel::{Receiver, Sender};
use crate::runtime::pending::Ticket;
use crate::state_machine::raw::RawStateMachine;

/// Work for the applier.
pub(crate) enum ApplyWork<M: RawStateMachine> {
    /// Committed entries, and the callers that wait for them.
    Entries(Apply, Waiters<M::Response>),
    /// A received snapshot that replaces the state.
    Install(Box<SnapshotMeta>),
    Read(StateRead<M>),
    /// Any other operation, with its request if a caller waits for it.
    Call(Option<Ticket>, Box<dyn FnOnce(&mut Applier<M>) -> Result<(), StopReason> + Send>),
}

impl<M: RawStateMachine> ApplyWork<M> {
    /// Creates a call that cannot stop the replica.
    pub(crate) fn call(
        ticket: Option<Ticket>,
        call: impl FnOnce(&mut Applier<M>) + Send + 'static,
    ) -> Self {
        Self::Call(
            ticket,
            Box::new(|applier| {
                call(applier);
                Ok(())
            }),
        )
    }

    /// Returns the request of a caller that waits for this read or call.
    pub(super) fn ticket(&self) -> Option<&Ticket> {
        match self {
            Self::Read(StateRead { ticket, .. }) | Self::Call(ticket, _) => ticket.as_ref(),
            Self::Entries(..) | Self::Install(_) => None,
        }
    }
}

/// Work waits in the channel until it is [received](Self::receive) for the current round.
pub(super) struct WorkQueue<M: RawStateMachine> {
    channel: Receiver<ApplyWork<M>>,
    sender: Sender<ApplyWork<M>>,
    round: VecDeque<ApplyWork<M>>,
}

impl<M: RawStateMachine> WorkQueue<M> {
    pub(super) fn new((sender, channel): (Sender<ApplyWork<M>>, Receiver<ApplyWork<M>>)) -> Self {
        Self { channel, sender, round: VecDeque::new() }
    }

    /// Returns a handle with which another worker passes its result to the applier.
    pub(super) fn sender(&self) -> Sender<ApplyWork<M>> {
        self.sender.clone()
    }

    /// Waits for new work, and returns `false` if there will be none.
    pub(super) async fn ready(&mut self) -> bool {
        self.channel.ready().await
    }

    pub(super) fn has_new(&mut self) -> bool {
        !self.channel.is_empty()
    }

    /// Adds the new work to the current round.
    pub(super) fn receive(&mut self) {
        for work in self.channel.take_all() {
            self.push(work);
        }
    }

    /// Merges batches of entries, so that they share a commit. They may overtake reads.
    pub(super) fn push(&mut self, mut work: ApplyWork<M>) {
        if let ApplyWork::Entries(Apply::Entries(next_runs), next_waiters) = &mut work
            && let Some(ApplyWork::Entries(Apply::Entries(runs), waiters)) =
                self.round.iter_mut().rfind(|work| !matches!(work, ApplyWork::Read(_)))
        {
            runs.append(next_runs);
            waiters.append(next_waiters);
        } else {
            self.round.push_back(work);
        }
    }

    pub(super) fn pop(&mut self) -> Option<ApplyWork<M>> {
        self.round.pop_front()
    }

    /// Makes the rest of an interrupted batch the next work. Its waiters are not part of it.
    pub(super) fn resume(&mut self, batch: Apply) {
        self.round.push_front(ApplyWork::Entries(batch, Waiters::new()));
    }

    /// Moves the reads that need no entry after `applied` to the front, including new ones.
    pub(super) fn prefer_reads(&mut self, applied: u64) {
        self.round.extend(self.channel.take_all());
        let is_ready =
            |work: &ApplyWork<M>| matches!(work, ApplyWork::Read(read) if read.index <= applied);
        self.round.make_contiguous().sort_by_key(|work| !is_ready(work));
    }

    /// Moves the first snapshot to the front, and returns whether there is one.
    pub(super) fn prefer_snapshot(&mut self) -> bool {
        let position = self.round.iter().position(|work| matches!(work, ApplyWork::Install(_)));
        if let Some(position) = position {
            self.round.make_contiguous()[..=position].rotate_right(1);
        }
        position.is_some()
    }

    /// Rejects the requests that have no timeout, except for watches, because a pause may not end.
    pub(super) fn reject_untimed(&mut self) {
        self.receive();
        self.round.retain(|work| match work {
            ApplyWork::Read(StateRead { ticket: Some(ticket), is_stale: true, .. })
            | ApplyWork::Call(Some(ticket), _) => {
                ticket.reject(Unavailable::MachineBusy);
                false
            }
            _ => true,
        });
    }

    /// Drops the current round, which fails its requests.
    pub(super) fn clear(&mut self) {
        self.round.clear();
    }
}
