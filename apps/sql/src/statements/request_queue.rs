//! The queue of a database's writer.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::failure::Failure;
use crate::statements::request::ClientRequest;

/// The requests that are waiting for a database's writer.
#[derive(Default)]
pub struct RequestQueue(Mutex<State>);

#[derive(Default)]
struct State {
    waiting: VecDeque<QueuedRequest>,
    has_writer: bool,
}

/// A request, and the channel for its outcome.
pub(super) struct QueuedRequest {
    pub request: Arc<ClientRequest>,
    pub outcome: oneshot::Sender<Outcome>,
    pub is_alone: bool,
    pub conflicts: u32,
}

/// The response to a request, or `None` if the request had no effect and must be run in a session.
pub type Outcome = Result<Option<Bytes>, Failure>;

impl RequestQueue {
    /// Enqueues a request. Returns whether a writer must be started.
    pub(super) fn add(&self, request: QueuedRequest) -> bool {
        let mut state = self.0.lock();
        state.waiting.push_back(request);
        !std::mem::replace(&mut state.has_writer, true)
    }

    /// Returns whether more requests are waiting for the writer. If none are, the writer exits, and
    /// the next request starts a new writer.
    pub(super) fn has_more(&self) -> bool {
        let mut state = self.0.lock();
        state.has_writer = !state.waiting.is_empty();
        state.has_writer
    }

    /// Dequeues the next request if it satisfies `fits`. Requests whose clients have disconnected
    /// are dropped.
    pub(super) fn next_if(
        &self,
        fits: impl FnOnce(&mut QueuedRequest) -> bool,
    ) -> Option<QueuedRequest> {
        let waiting = &mut self.0.lock().waiting;
        while waiting
            .pop_front_if(|queued| queued.outcome.is_closed())
            .is_some()
        {}
        waiting.pop_front_if(fits)
    }

    /// Requeues requests at the front.
    pub(super) fn put_back(&self, requests: impl DoubleEndedIterator<Item = QueuedRequest>) {
        let waiting = &mut self.0.lock().waiting;
        for request in requests.rev() {
            waiting.push_front(request);
        }
    }

    /// Ends all waiting requests with an error.
    pub(super) fn fail_all(&self, failure: &Failure) {
        let waiting = std::mem::take(&mut self.0.lock().waiting);
        for queued in waiting {
            queued.complete(Err(failure.clone()));
        }
    }

    /// Returns the number of queued requests.
    pub fn count(&self) -> usize {
        self.0.lock().waiting.len()
    }
}

impl QueuedRequest {
    pub(super) fn complete(self, outcome: Outcome) {
        // The client may have disconnected.
        drop(self.outcome.send(outcome));
    }
}
