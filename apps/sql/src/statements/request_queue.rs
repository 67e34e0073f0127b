//! The queue of a database's writer.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::failure::Failure;
use crate::statements::request::Call;

/// The requests that are waiting for a database's writer.
#[derive(Default)]
pub struct CallQueue(Mutex<Calls>);

#[derive(Default)]
struct Calls {
    waiting: VecDeque<QueuedCall>,
    has_writer: bool,
}

/// A request, and the channel for its outcome.
pub(super) struct QueuedCall {
    pub call: Arc<Call>,
    pub outcome: oneshot::Sender<Outcome>,
    pub is_alone: bool,
    pub conflicts: u32,
}

/// The response to a request, or `None` if the request had no effect and must be run in a session.
pub type Outcome = Result<Option<Bytes>, Failure>;

impl CallQueue {
    /// Enqueues a request. Returns whether a writer must be started.
    pub(super) fn add(&self, call: QueuedCall) -> bool {
        let mut calls = self.0.lock();
        calls.waiting.push_back(call);
        !std::mem::replace(&mut calls.has_writer, true)
    }

    /// Returns whether more requests are waiting for the writer. If none are, the writer exits, and
    /// the next request starts a new writer.
    pub(super) fn has_more(&self) -> bool {
        let mut calls = self.0.lock();
        calls.has_writer = !calls.waiting.is_empty();
        calls.has_writer
    }

    /// Dequeues the next request if it satisfies `fits`. Requests whose clients have disconnected
    /// are dropped.
    pub(super) fn next_if(&self, fits: impl FnOnce(&mut QueuedCall) -> bool) -> Option<QueuedCall> {
        let waiting = &mut self.0.lock().waiting;
        while waiting
            .pop_front_if(|queued| queued.outcome.is_closed())
            .is_some()
        {}
        waiting.pop_front_if(fits)
    }

    /// Requeues calls at the front.
    pub(super) fn put_back(&self, calls: impl DoubleEndedIterator<Item = QueuedCall>) {
        let waiting = &mut self.0.lock().waiting;
        calls.rev().for_each(|call| waiting.push_front(call));
    }

    /// Ends all waiting requests with an error.
    pub(super) fn fail_all(&self, failure: &Failure) {
        let waiting = std::mem::take(&mut self.0.lock().waiting);
        for queued in waiting {
            queued.end(Err(failure.clone()));
        }
    }

    /// Returns the number of queued calls.
    pub fn count(&self) -> usize {
        self.0.lock().waiting.len()
    }
}

impl QueuedCall {
    pub(super) fn end(self, outcome: Outcome) {
        // The client may have disconnected.
        drop(self.outcome.send(outcome));
    }
}
