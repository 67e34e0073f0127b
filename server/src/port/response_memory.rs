//! Limits the memory of responses that clients have not read yet, per connection and in total. A
//! client that requests a lot of data and never reads it must not exhaust memory or block other
//! clients.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::{Buf, Bytes};
use http_body::{Body as HttpBody, Frame};
use littleraft_api::etcdserverpb::TxnRequest;
use littleraft_api::etcdserverpb::request_op::Request as Op;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, interval, timeout};
use tonic::Status;

use crate::status::too_many_requests;

/// The limit for unread responses per connection, in KiB.
const CONNECTION_KIB: usize = 128 << 10;
/// The limit for unread responses across all connections, in KiB.
const TOTAL_KIB: usize = 1 << 20;
/// The maximum reservation for one response, in KiB. It leaves room for other responses on the same
/// connection.
const LARGEST_KIB: usize = 96 << 10;
/// The KiB reserved for a single key before its size is known.
const ONE_KEY_KIB: u32 = 256;
/// Single-key responses above this size also count against the global budget.
pub const SMALL_BYTES_MAX: u64 = 64 << 10;
/// How long a request waits for other connections to release memory.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(30);
/// If other requests are waiting for memory, a response is evicted after its client has read
/// nothing for this long. The timeout is long enough to tolerate a heavily loaded client or server.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between scans for stalled responses.
const EVICTION_INTERVAL: Duration = Duration::from_millis(200);
/// Responses are passed to the connection in chunks of this size. The connection polls for the next
/// chunk only when the HTTP/2 flow control window allows it.
const CHUNK_BYTES: usize = 64 << 10;

/// The response memory budget of one connection.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    connection: Arc<Semaphore>,
    shared: Arc<Shared>,
}

/// The budget shared by all connections.
#[derive(Debug)]
struct Shared {
    free: Arc<Semaphore>,
    /// The responses that hold part of the budget, oldest first.
    responses: Mutex<BTreeMap<u64, Arc<Slot>>>,
    next: AtomicU64,
}

/// A slot for a response. It is empty after eviction.
type Slot = Mutex<Option<UnreadResponse>>;

impl MemoryBudget {
    /// Creates the budget of the first connection.
    pub fn new() -> Self {
        Self {
            connection: Arc::new(Semaphore::new(CONNECTION_KIB)),
            shared: Arc::new(Shared {
                free: Arc::new(Semaphore::new(TOTAL_KIB)),
                responses: Mutex::default(),
                next: AtomicU64::new(0),
            }),
        }
    }

    /// Creates the budget of another connection, which shares the global limit.
    pub fn for_new_connection(&self) -> Self {
        Self {
            connection: Arc::new(Semaphore::new(CONNECTION_KIB)),
            shared: Arc::clone(&self.shared),
        }
    }

    /// Reserves memory for a small response to a single-key request. The call may wait for the same
    /// client to read its earlier responses, but never waits for other clients.
    pub async fn take_for_keys(&self, kib: u32) -> MemoryPermit {
        let connection = match kib {
            0 => None,
            kib => Some(take(&self.connection, kib as usize).await),
        };
        MemoryPermit { connection, ..MemoryPermit::default() }
    }

    /// Reserves memory without waiting, for a response that has already been allocated.
    ///
    /// # Errors
    ///
    /// Returns an error if the response is large and the budget is exhausted.
    pub fn take_at_once(&self, bytes: usize) -> Result<MemoryPermit, Status> {
        match bytes as u64 {
            ..=SMALL_BYTES_MAX => Ok(MemoryPermit::default()),
            bytes => self.try_take(bytes).ok_or_else(too_many_requests),
        }
    }

    /// Reserves memory for a response of `bytes` bytes, or returns `None` if that would require
    /// waiting.
    pub fn try_take(&self, bytes: u64) -> Option<MemoryPermit> {
        let kib = kib(bytes) as u32;
        let connection = Arc::clone(&self.connection).try_acquire_many_owned(kib);
        let shared = Arc::clone(&self.shared.free).try_acquire_many_owned(kib);
        Some(MemoryPermit {
            connection: Some(connection.ok()?),
            shared: Some((shared.ok()?, Arc::clone(&self.shared))),
            is_for_stream: false,
        })
    }

    /// Reserves memory for a response of `bytes` bytes, waiting for clients to read earlier
    /// responses if necessary.
    ///
    /// # Errors
    ///
    /// Returns an error if other connections do not release enough memory in time.
    pub async fn take(&self, bytes: u64) -> Result<MemoryPermit, Status> {
        let connection = take(&self.connection, kib(bytes)).await;
        let shared = timeout(ACQUIRE_TIMEOUT, self.shared.take(kib(bytes))).await;
        let shared = shared.map_err(|_| too_many_requests())?;
        Ok(MemoryPermit {
            connection: Some(connection),
            shared: Some((shared, Arc::clone(&self.shared))),
            is_for_stream: false,
        })
    }
}

impl Shared {
    /// Waits until enough memory is free, evicting stalled responses in the meantime.
    async fn take(&self, kib: usize) -> OwnedSemaphorePermit {
        let mut permit = std::pin::pin!(take(&self.free, kib));
        let mut ticks = interval(EVICTION_INTERVAL);
        loop {
            tokio::select! {
                permit = &mut permit => return permit,
                _ = ticks.tick() => self.evict_stalled(kib),
            }
        }
    }

    /// Evicts the oldest stalled responses until `kib` KiB have been freed.
    fn evict_stalled(&self, kib: usize) {
        let responses = self.responses.lock();
        let mut freed = 0;
        for slot in responses.values() {
            if freed >= kib {
                return;
            }
            let mut slot = slot.lock();
            if let Some(response) = slot.take_if(|response| response.is_stalled()) {
                freed += response.permit.kib();
            }
        }
    }
}

fn kib(bytes: u64) -> usize {
    LARGEST_KIB.min((bytes >> 10) as usize + 1)
}

async fn take(budget: &Arc<Semaphore>, kib: usize) -> OwnedSemaphorePermit {
    let permit = Arc::clone(budget).acquire_many_owned(kib as u32);
    permit.await.expect("semaphore should never be closed")
}

/// Returns the KiB to reserve for a single key, or 0 if the response does not include it.
pub fn key_kib(has_key: bool) -> u32 {
    if has_key { ONE_KEY_KIB } else { 0 }
}

/// Returns the KiB to reserve for the keys of a range. Returns `None` if the response may include
/// several keys, because the size of such a response can be estimated only by the store.
pub fn range_kib(has_keys: bool, range_end: &[u8]) -> Option<u32> {
    (!has_keys || range_end.is_empty()).then(|| key_kib(has_keys))
}

/// Like `range_kib`, but for the response to a transaction.
pub fn txn_kib(request: &TxnRequest) -> Option<u32> {
    let ops = request.success.iter().chain(&request.failure);
    let kib = ops.map(|op| match &op.request {
        Some(Op::RequestRange(read)) => range_kib(true, &read.range_end),
        Some(Op::RequestDeleteRange(delete)) => range_kib(delete.prev_kv, &delete.range_end),
        Some(Op::RequestPut(put)) => Some(key_kib(put.prev_kv)),
        Some(Op::RequestTxn(nested)) => txn_kib(nested),
        None => Some(0),
    });
    let sum = kib.sum::<Option<u32>>()?;
    Some(sum.min(LARGEST_KIB as u32))
}

/// A memory reservation that a response holds until it is sent or dropped.
#[derive(Debug, Default)]
pub struct MemoryPermit {
    connection: Option<OwnedSemaphorePermit>,
    shared: Option<(OwnedSemaphorePermit, Arc<Shared>)>,
    is_for_stream: bool,
}

impl MemoryPermit {
    /// Marks the permit as belonging to a stream. The full reservation is then kept after a small
    /// chunk, because the next chunk may be large.
    pub fn for_stream(self) -> Self {
        Self { is_for_stream: true, ..self }
    }

    /// Attaches this permit to the response, for [`hold`].
    pub fn attach_to<T>(self, message: T) -> tonic::Response<T> {
        let mut response = tonic::Response::new(message);
        if self.connection.is_some() {
            response.extensions_mut().insert(Arc::new(self));
        }
        response
    }

    fn kib(&self) -> usize {
        let connection = self.connection.as_ref();
        connection.map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Returns whether this permit covers a response of `bytes` bytes.
    pub fn suffices(&self, bytes: u64) -> bool {
        self.kib() >= kib(bytes)
    }

    /// Resizes the permit to the actual response size. The permit grows only as far as the budget
    /// allows. This method never waits, because the response is already allocated.
    fn resize(&mut self, bytes: usize) {
        let min_kib = if self.is_for_stream { self.kib() } else { 0 };
        let kib = kib(bytes as u64).max(min_kib);
        let shared = self.shared.as_mut().map(|(permit, _)| permit);
        for permit in self.connection.iter_mut().chain(shared) {
            let current = permit.num_permits();
            let budget = Arc::clone(permit.semaphore());
            let more = kib.saturating_sub(current).min(budget.available_permits());
            if let Ok(more) = budget.try_acquire_many_owned(more as u32) {
                permit.merge(more);
            }
            drop(permit.split(current.saturating_sub(kib)));
        }
    }
}

/// Holds a response's permit until its body is sent or dropped.
pub fn hold(mut response: Response) -> Response {
    let permit = response.extensions_mut().remove::<Arc<MemoryPermit>>();
    match permit.and_then(Arc::into_inner) {
        Some(permit) => response.map(|body| Body::new(EvictableBody::new(body, permit))),
        None => response,
    }
}

/// A response that the client has not finished reading.
#[derive(Debug)]
struct UnreadResponse {
    body: Body,
    /// Data that is encoded but not yet passed to the connection.
    rest: Bytes,
    permit: MemoryPermit,
    /// When the response started waiting for the client. `None` while the client is waiting for the
    /// server.
    idle_since: Option<Instant>,
}

impl UnreadResponse {
    fn is_stalled(&self) -> bool {
        self.idle_since.is_some_and(|since| since.elapsed() > STALL_TIMEOUT)
    }

    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        while self.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)?) else {
                return Poll::Ready(None);
            };
            match frame.into_data() {
                // tonic encodes a whole message, or a whole stream chunk, at once.
                Ok(data) => {
                    self.permit.resize(data.len());
                    self.rest = data;
                }
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        // Copy the chunk instead of slicing it, because the HTTP/2 library buffers the chunk until
        // the client reads it. A slice would keep the entire response in memory, even after the
        // response is evicted.
        let chunk = Bytes::copy_from_slice(&self.rest[..self.rest.len().min(CHUNK_BYTES)]);
        self.rest.advance(chunk.len());
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }
}

/// A response body that can be evicted.
struct EvictableBody {
    slot: Arc<Slot>,
    /// The registry of evictable responses, and this response's key in it.
    shared: Option<(Arc<Shared>, u64)>,
}

impl EvictableBody {
    fn new(body: Body, permit: MemoryPermit) -> Self {
        let shared = permit.shared.as_ref().map(|(_, shared)| Arc::clone(shared));
        let slot = Arc::new(Mutex::new(Some(UnreadResponse {
            body,
            rest: Bytes::new(),
            permit,
            idle_since: Some(Instant::now()),
        })));
        let shared = shared.map(|shared| {
            let number = shared.next.fetch_add(1, Ordering::Relaxed);
            shared.responses.lock().insert(number, Arc::clone(&slot));
            (shared, number)
        });
        Self { slot, shared }
    }
}

impl Drop for EvictableBody {
    fn drop(&mut self) {
        if let Some((shared, number)) = &self.shared {
            shared.responses.lock().remove(number);
        }
    }
}

impl HttpBody for EvictableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut slot = self.slot.lock();
        let Some(response) = &mut *slot else {
            let error =
                axum::Error::new("the response was dropped because the client stopped reading");
            return Poll::Ready(Some(Err(error)));
        };
        let polled = response.poll_frame(context);
        response.idle_since = polled.is_ready().then(Instant::now);
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns an unpolled response body of `bytes` bytes.
    fn body_with_permit(permit: MemoryPermit, bytes: u64) -> Body {
        let mut response = Response::new(Body::from(vec![0; bytes as usize]));
        response.extensions_mut().insert(Arc::new(permit));
        hold(response).into_body()
    }

    /// Returns the size of the next chunk.
    async fn read(body: &mut Body) -> Option<Result<usize, axum::Error>> {
        let frame =
            std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await?;
        Some(frame.map(|frame| frame.data_ref().map_or(0, Bytes::len)))
    }

    #[tokio::test]
    async fn concurrent_responses_share_a_global_limit() {
        let first = MemoryBudget::new();
        let connections: Vec<MemoryBudget> =
            (0..2000).map(|_| first.for_new_connection()).collect();
        let permits: Vec<MemoryPermit> =
            connections.iter().map_while(|budget| budget.try_take(MIB - 1)).collect();
        assert_eq!(permits.len(), TOTAL_KIB / 1024);
        assert!(first.try_take(0).is_none());
        first.take_for_keys(ONE_KEY_KIB).await;
    }

    #[tokio::test]
    async fn unread_chunk_does_not_retain_the_response() {
        let response = Bytes::from(vec![0; MIB as usize]);
        let permit = MemoryBudget::new().try_take(MIB).expect("budget should be available");
        let mut body = EvictableBody::new(Body::from(response.clone()), permit);
        let chunk = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        drop(body);
        assert!(response.is_unique());
        assert!(matches!(chunk, Some(Ok(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_responses_are_evicted_for_waiting_requests() {
        let first = MemoryBudget::new();
        let started_at = Instant::now();
        let permit = first.for_new_connection().try_take(64 * MIB - 1);
        let mut slow = body_with_permit(permit.expect("budget should be available"), 32 * MIB);
        let mut bodies = Vec::new();
        while let Some(permit) = first.for_new_connection().try_take(64 * MIB - 1) {
            bodies.push(body_with_permit(permit, MIB));
        }
        // The oldest response is read slowly but continuously.
        let reading = async {
            loop {
                assert!(read(&mut slow).await.expect("body should have more data").is_ok());
                tokio::time::sleep(STALL_TIMEOUT / 10).await;
            }
        };
        let waiter = first.for_new_connection();
        tokio::select! {
            permit = waiter.take(64 * MIB - 1) => {
                drop(permit.expect("eviction should free memory"));
            }
            () = reading => unreachable!("the read loop never ends"),
        }
        assert!(started_at.elapsed() > STALL_TIMEOUT, "evicted before the grace period ended");
        assert!(read(&mut slow).await.expect("body should have more data").is_ok());
        assert!(read(&mut bodies[0]).await.expect("body should yield an error").is_err());
        // Only as many responses as necessary are evicted.
        let last = bodies.last_mut().expect("list should not be empty");
        assert!(read(last).await.expect("body should have more data").is_ok());
    }
}
