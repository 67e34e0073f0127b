//! The memory of messages that a call hasn't taken yet, mostly because they are unfinished. It is bounded for each connection, and for
//! all together.
//!
//! The bytes of a request are taken from the HTTP library as soon as they come, and handed on message by message. So nothing piles
//! up where it isn't counted. The library would also cut off a client whose small messages pile up there.

mod framing;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::{Fuse, try_unfold};
use tokio::sync::Notify;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::timeout;
use tonic::Status;

pub(crate) use framing::{Framing, GRPC_HEADER_BYTES, Json};

use super::anonymous::Login;
use crate::status::too_many_requests;

/// The most bytes that wait on one connection. A call that brings more is refused.
const CONNECTION_BYTES_MAX: usize = 128 << 20;
/// The most bytes that wait on all connections. If more come, the calls whose bytes have waited longest are refused.
const ALL_BYTES_MAX: usize = 512 << 20;
/// The largest message on an anonymous connection.
const ANONYMOUS_MESSAGE_BYTES_MAX: usize = 16 << 10;
/// The most bytes that wait for one call on an anonymous connection.
const ANONYMOUS_CALL_BYTES_MAX: usize = 64 << 10;
/// Time without bytes after which the rest of a body is given up, once its call takes no more.
const REST_TIMEOUT: Duration = Duration::from_secs(1);

/// The memory for the messages of one connection.
#[derive(Clone)]
pub(crate) struct Unfinished {
    connection_bytes: Arc<AtomicUsize>,
    all: Arc<Mutex<All>>,
    message_bytes_max: usize,
}

#[derive(Default)]
struct All {
    bytes: usize,
    /// The calls for which bytes wait. The first one's have waited longest.
    calls: BTreeMap<u64, Weak<Call>>,
    last_number: u64,
}

/// The bytes between a client and one of its calls.
#[derive(Default)]
struct Call {
    buffer: Mutex<Buffer>,
    /// Wakes the call when the buffer has changed.
    changed: Notify,
    /// Tells the reader of the body that the call takes no more.
    ended: Notify,
}

#[derive(Default)]
struct Buffer {
    bytes: BytesMut,
    /// Counts `bytes`, if there are any.
    permit: Option<Permit>,
    /// Says how the body has ended, once it has.
    end: Option<Result<(), Status>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Unfinished {
    /// Creates the memory of the first connection, for messages of up to `message_bytes_max` bytes.
    pub fn new(message_bytes_max: usize) -> Self {
        Self {
            connection_bytes: Arc::default(),
            all: Arc::default(),
            message_bytes_max,
        }
    }

    /// Creates the memory of another connection.
    pub fn next(&self) -> Self {
        Self {
            connection_bytes: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns a body whose frames are the messages of `body`, and the reader that feeds it. The reader must run beside the call.
    pub fn split(
        &self,
        body: Body,
        framing: Framing,
        login: &Arc<Login>,
    ) -> (Body, impl Future<Output = ()> + Send + use<>) {
        let call = Arc::new(Call::default());
        let messages = Messages {
            call: Arc::clone(&call),
            framing,
            login: Arc::clone(login),
            bytes_max: self.message_bytes_max,
        };
        let messages = try_unfold(messages, |mut messages| async {
            let message = messages.next().await?;
            Ok::<_, Status>(message.map(|message| (message, messages)))
        });
        let (memory, login) = (self.clone(), Arc::clone(login));
        let reader = async move {
            let mut body = body.into_data_stream().fuse();
            tokio::select! {
                biased;
                end = memory.read(&mut body, &call, &login) => call.end(end),
                () = call.ended.notified() => {}
            }
            // The rest is read, too. The HTTP library takes frames for a dropped body as errors, and ends a connection after many.
            while let Ok(Some(Ok(_))) = timeout(REST_TIMEOUT, body.next()).await {}
        };
        (Body::from_stream(messages), reader)
    }

    /// Takes all bytes that have come, without a pause. Otherwise it could fall behind the connection on a busy machine.
    async fn read(
        &self,
        body: &mut Fuse<BodyDataStream>,
        call: &Arc<Call>,
        login: &Login,
    ) -> Result<(), Status> {
        while let Some(bytes) = body.next().await {
            let bytes = bytes.map_err(|error| Status::from_error(error.into_inner()))?;
            let waiting_bytes = self.append(call, &bytes)?;
            self.refuse_oldest_calls();
            if waiting_bytes > ANONYMOUS_CALL_BYTES_MAX && login.is_anonymous() {
                // The first call of a connection may not have shown its token yet.
                yield_now().await;
                if login.is_anonymous() {
                    return Err(too_many_requests());
                }
            }
        }
        Ok(())
    }

    /// Adds bytes to the buffer of a call, and returns how many it has then.
    fn append(&self, call: &Arc<Call>, bytes: &[u8]) -> Result<usize, Status> {
        let Buffer {
            bytes: waiting,
            permit,
            end,
        } = &mut *lock(&call.buffer);
        let connection_bytes = self.connection_bytes.load(Ordering::Relaxed);
        if end.is_some() || connection_bytes + bytes.len() > CONNECTION_BYTES_MAX {
            return Err(too_many_requests());
        }
        waiting.extend_from_slice(bytes);
        let permit = permit.get_or_insert_with(|| Permit::new(self, call));
        permit.resize(waiting.len());
        call.changed.notify_one();
        Ok(waiting.len())
    }

    /// Keeps the bound for all connections. An honest message is finished long before it is the oldest one.
    fn refuse_oldest_calls(&self) {
        loop {
            let mut all = lock(&self.all);
            let is_full = all.bytes > ALL_BYTES_MAX;
            let Some((_, oldest)) = is_full.then(|| all.calls.pop_first()).flatten() else {
                return;
            };
            // A buffer is always locked before `all`.
            drop(all);
            if let Some(oldest) = oldest.upgrade() {
                oldest.end(Err(too_many_requests()));
            }
        }
    }
}

impl Call {
    /// Ends the body. An error also drops the bytes that wait.
    fn end(&self, end: Result<(), Status>) {
        let mut buffer = lock(&self.buffer);
        if end.is_err() {
            (buffer.bytes, buffer.permit, buffer.end) = (BytesMut::new(), None, None);
        }
        buffer.end.get_or_insert(end);
        self.changed.notify_one();
    }
}

/// The side of the call.
struct Messages {
    call: Arc<Call>,
    framing: Framing,
    login: Arc<Login>,
    bytes_max: usize,
}

impl Messages {
    /// Returns the next message as soon as it is complete. The last one may be cut off: its decoder says so.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        consume_budget().await;
        loop {
            let bytes_max = match self.login.is_anonymous() {
                true => ANONYMOUS_MESSAGE_BYTES_MAX,
                false => self.bytes_max,
            };
            {
                let mut buffer = lock(&self.call.buffer);
                if let Some(length) = self.framing.find_end(&buffer.bytes, bytes_max)? {
                    return Ok(Some(buffer.take(length)));
                }
                if let Some(end) = buffer.end.clone() {
                    let length = buffer.bytes.len();
                    return end.map(|()| (length > 0).then(|| buffer.take(length)));
                }
            }
            self.call.changed.notified().await;
        }
    }
}

impl Drop for Messages {
    fn drop(&mut self) {
        self.call.ended.notify_one();
    }
}

impl Buffer {
    fn take(&mut self, length: usize) -> Bytes {
        if length == self.bytes.len() {
            self.permit = None;
            // The allocation goes with the message.
            return take(&mut self.bytes).freeze();
        }
        let message = self.bytes.split_to(length).freeze();
        let permit = self.permit.as_mut().expect("bytes wait");
        permit.resize(self.bytes.len());
        message
    }
}

/// Counts the bytes of one buffer until it is dropped.
struct Permit {
    memory: Unfinished,
    number: u64,
    bytes: usize,
}

impl Permit {
    fn new(memory: &Unfinished, call: &Arc<Call>) -> Self {
        let mut all = lock(&memory.all);
        all.last_number += 1;
        let number = all.last_number;
        all.calls.insert(number, Arc::downgrade(call));
        Self {
            memory: memory.clone(),
            number,
            bytes: 0,
        }
    }

    fn resize(&mut self, bytes: usize) {
        let mut all = lock(&self.memory.all);
        all.bytes = all.bytes + bytes - self.bytes;
        let connection = &self.memory.connection_bytes;
        connection.fetch_add(bytes, Ordering::Relaxed);
        connection.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.resize(0);
        lock(&self.memory.all).calls.remove(&self.number);
    }
}
