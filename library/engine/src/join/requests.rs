//! The requests that wait for a replica to enter a cluster.

use std::time::Duration;

use crate::error::Unavailable;
use crate::inputs::EngineInput;
use crate::raw::RawStateMachine;

/// The limits on the number of waiting requests, and on the size of their payloads.
const COUNT_MAX: usize = 1 << 16;
const BYTES_MAX: usize = 64 << 20;

/// Requests in the order of their arrival, each with its deadline on the monotonic clock.
pub struct Requests<M: RawStateMachine> {
    waiting: Vec<(u64, EngineInput<M>)>,
    bytes: usize,
}

littleraft_core::impl_debug!(Requests<M: RawStateMachine> { bytes });

impl<M: RawStateMachine> Default for Requests<M> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            bytes: 0,
        }
    }
}

impl<M: RawStateMachine> Requests<M> {
    /// Queues a request, or rejects it at the limits.
    pub fn add(&mut self, now: u64, default_timeout: Duration, mut request: EngineInput<M>) {
        if self.waiting.len() >= COUNT_MAX || self.bytes >= BYTES_MAX {
            return request.reject(Unavailable::Busy);
        }
        let timeout = own_timeout(&mut request).map_or(default_timeout, |timeout| *timeout);
        let nanos = timeout.as_nanos().try_into().unwrap_or(u64::MAX);
        self.bytes += request.bytes();
        self.waiting.push((now.saturating_add(nanos), request));
    }

    /// Fails the requests whose deadline has passed.
    pub fn expire(&mut self, now: u64, cause: Unavailable) {
        for (deadline, request) in std::mem::take(&mut self.waiting) {
            if now < deadline {
                self.waiting.push((deadline, request));
            } else {
                self.bytes -= request.bytes();
                request.reject(cause.clone());
            }
        }
    }

    /// Takes the requests for a new engine. Those with the default timeout get it in full again.
    pub fn take(&mut self, now: u64) -> impl Iterator<Item = EngineInput<M>> {
        self.bytes = 0;
        self.waiting.drain(..).map(move |(deadline, mut request)| {
            if let Some(timeout) = own_timeout(&mut request) {
                *timeout = Duration::from_nanos(deadline.saturating_sub(now));
            }
            request
        })
    }
}

impl<M: RawStateMachine> Drop for Requests<M> {
    /// A request that was merely dropped would report an unknown outcome.
    fn drop(&mut self) {
        self.expire(u64::MAX, Unavailable::Stopped);
    }
}

fn own_timeout<M: RawStateMachine>(request: &mut EngineInput<M>) -> Option<&mut Duration> {
    match request {
        EngineInput::Propose(submission) => submission.timeout.as_mut(),
        EngineInput::ChangeMembers(change) => Some(&mut change.timeout),
        _ => None,
    }
}
