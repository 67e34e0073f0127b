//! Buffers incoming messages until their handlers consume them, with memory limits per connection
//! and in total. Most buffered data belongs to incomplete messages.
//!
//! Request bytes are drained from the HTTP library as soon as they arrive and are passed to the
//! handler one message at a time, so that all buffered data counts against the limits. Draining is
//! also necessary because the HTTP library disconnects a client if many small messages accumulate
//! in the library's buffers.

mod framing;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::{Fuse, try_unfold};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::timeout;
use tonic::Status;

use super::anonymous::AuthState;
use crate::status::too_many_requests;
pub(crate) use framing::{Framing, GRPC_HEADER_BYTES, Json};

/// The maximum number of bytes buffered per connection. A request that would exceed this limit is
/// rejected.
const CONNECTION_BYTES_MAX: usize = 128 << 20;
/// The maximum number of bytes buffered across all connections. When this limit is exceeded, the
/// requests with the oldest buffered data are rejected.
const TOTAL_BYTES_MAX: usize = 512 << 20;
/// The maximum message size on an unauthenticated connection.
const ANONYMOUS_MESSAGE_BYTES_MAX: usize = 16 << 10;
/// The maximum number of bytes buffered per request on an unauthenticated connection.
const ANONYMOUS_REQUEST_BYTES_MAX: usize = 64 << 10;
/// The idle timeout for draining a body after its handler has stopped reading.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The request memory budget of one connection.
#[derive(Clone)]
pub(crate) struct RequestBudget {
    connection_bytes: Arc<AtomicUsize>,
    shared: Arc<Mutex<BudgetState>>,
    max_message_bytes: usize,
}

#[derive(Default)]
struct BudgetState {
    bytes: usize,
    /// The requests with buffered data, oldest first.
    requests: BTreeMap<u64, Weak<RequestState>>,
    last_number: u64,
}

/// The buffer between a request's body and its handler.
#[derive(Default)]
struct RequestState {
    buffer: Mutex<Buffer>,
    /// Wakes the handler when the buffer changes.
    changed: Notify,
    /// Notifies the body reader that the handler has stopped reading.
    ended: Notify,
}

#[derive(Default)]
struct Buffer {
    bytes: BytesMut,
    /// The memory permit for `bytes`, held while the buffer is not empty.
    permit: Option<Permit>,
    /// The outcome of the body, once it has ended.
    end: Option<Result<(), Status>>,
}

impl RequestBudget {
    /// Creates the budget of the first connection, for messages of up to `max_message_bytes` bytes.
    pub fn new(max_message_bytes: usize) -> Self {
        Self { connection_bytes: Arc::default(), shared: Arc::default(), max_message_bytes }
    }

    /// Creates the budget of another connection, which shares the global limit.
    pub fn for_new_connection(&self) -> Self {
        Self { connection_bytes: Arc::default(), ..self.clone() }
    }

    /// Returns a new body that yields one frame per message of `body`, and a future that reads
    /// `body` into the new body. The future must run concurrently with the handler.
    pub fn split(
        &self,
        body: Body,
        framing: Framing,
        auth_state: &Arc<AuthState>,
    ) -> (Body, impl Future<Output = ()> + Send + use<>) {
        let request = Arc::new(RequestState::default());
        let messages = Messages {
            request: Arc::clone(&request),
            framing,
            auth_state: Arc::clone(auth_state),
            max_bytes: self.max_message_bytes,
        };
        let messages = try_unfold(messages, |mut messages| async {
            let message = messages.next().await?;
            Ok::<_, Status>(message.map(|message| (message, messages)))
        });
        let memory = self.clone();
        let auth_state = Arc::clone(auth_state);
        let reader = async move {
            let mut body = body.into_data_stream().fuse();
            tokio::select! {
                biased;
                end = memory.read(&mut body, &request, &auth_state) => request.end(end),
                () = request.ended.notified() => {}
            }
            // Drain the rest of the body. The HTTP library treats frames for a dropped body as
            // errors, and closes the connection after too many such errors.
            while let Ok(Some(Ok(_))) = timeout(DRAIN_TIMEOUT, body.next()).await {}
        };
        (Body::from_stream(messages), reader)
    }

    /// Reads all available bytes without yielding, so that data does not accumulate in the HTTP
    /// library's buffers when the host is busy.
    async fn read(
        &self,
        body: &mut Fuse<BodyDataStream>,
        request: &Arc<RequestState>,
        auth_state: &AuthState,
    ) -> Result<(), Status> {
        while let Some(bytes) = body.next().await {
            let bytes = bytes.map_err(|error| Status::from_error(error.into_inner()))?;
            let buffered_bytes = self.append(request, &bytes)?;
            self.reject_oldest_requests();
            if buffered_bytes > ANONYMOUS_REQUEST_BYTES_MAX && auth_state.is_anonymous() {
                // The token in the connection's first request may not have been checked yet.
                yield_now().await;
                if auth_state.is_anonymous() {
                    return Err(too_many_requests());
                }
            }
        }
        Ok(())
    }

    /// Appends bytes to a request's buffer and returns the new length.
    fn append(&self, request: &Arc<RequestState>, bytes: &[u8]) -> Result<usize, Status> {
        let Buffer { bytes: buffered, permit, end } = &mut *request.buffer.lock();
        let connection_bytes = self.connection_bytes.load(Ordering::Relaxed);
        if end.is_some() || connection_bytes + bytes.len() > CONNECTION_BYTES_MAX {
            return Err(too_many_requests());
        }
        buffered.extend_from_slice(bytes);
        let permit = permit.get_or_insert_with(|| Permit::new(self, request));
        permit.resize(buffered.len());
        request.changed.notify_one();
        Ok(buffered.len())
    }

    /// Enforces the global limit by rejecting the requests with the oldest buffered data. This does
    /// not affect a well-behaved client, because such a client completes a message long before that
    /// message becomes the oldest.
    fn reject_oldest_requests(&self) {
        loop {
            let mut shared = self.shared.lock();
            if shared.bytes <= TOTAL_BYTES_MAX {
                return;
            }
            let Some((_, oldest)) = shared.requests.pop_first() else {
                return;
            };
            // Lock order: a buffer is always locked before `shared`.
            drop(shared);
            if let Some(oldest) = oldest.upgrade() {
                oldest.end(Err(too_many_requests()));
            }
        }
    }
}

impl RequestState {
    /// Ends the body. An error also discards the buffered bytes.
    fn end(&self, end: Result<(), Status>) {
        let mut buffer = self.buffer.lock();
        if end.is_err() {
            *buffer = Buffer::default();
        }
        buffer.end.get_or_insert(end);
        self.changed.notify_one();
    }
}

/// The handler's side of the buffer.
struct Messages {
    request: Arc<RequestState>,
    framing: Framing,
    auth_state: Arc<AuthState>,
    max_bytes: usize,
}

impl Messages {
    /// Returns the next message as soon as it is complete. The last message of a body may be
    /// truncated, in which case the decoder reports the error.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        consume_budget().await;
        loop {
            let max_bytes = if self.auth_state.is_anonymous() {
                ANONYMOUS_MESSAGE_BYTES_MAX
            } else {
                self.max_bytes
            };
            {
                let mut buffer = self.request.buffer.lock();
                if let Some(length) = self.framing.find_end(&buffer.bytes, max_bytes)? {
                    let message = buffer.take(length);
                    drop(buffer);
                    return self.framing.decompress(message, max_bytes).map(Some);
                }
                if let Some(end) = buffer.end.clone() {
                    let length = buffer.bytes.len();
                    return end.map(|()| (length > 0).then(|| buffer.take(length)));
                }
            }
            self.request.changed.notified().await;
        }
    }
}

impl Drop for Messages {
    fn drop(&mut self) {
        self.request.ended.notify_one();
    }
}

impl Buffer {
    fn take(&mut self, length: usize) -> Bytes {
        if length == self.bytes.len() {
            self.permit = None;
            // Move the allocation into the message.
            return take(&mut self.bytes).freeze();
        }
        let message = self.bytes.split_to(length).freeze();
        let permit = self.permit.as_mut().expect("non-empty buffer should have a permit");
        permit.resize(self.bytes.len());
        message
    }
}

/// Accounts for the bytes of one buffer until dropped.
struct Permit {
    memory: RequestBudget,
    number: u64,
    bytes: usize,
}

impl Permit {
    fn new(memory: &RequestBudget, request: &Arc<RequestState>) -> Self {
        let mut shared = memory.shared.lock();
        shared.last_number += 1;
        let number = shared.last_number;
        shared.requests.insert(number, Arc::downgrade(request));
        Self { memory: memory.clone(), number, bytes: 0 }
    }

    fn resize(&mut self, bytes: usize) {
        let mut shared = self.memory.shared.lock();
        shared.bytes = shared.bytes + bytes - self.bytes;
        let connection = &self.memory.connection_bytes;
        connection.fetch_add(bytes, Ordering::Relaxed);
        connection.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.resize(0);
        self.memory.shared.lock().requests.remove(&self.number);
    }
}
