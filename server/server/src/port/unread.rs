//! The memory of answers that clients haven't read yet. It is bounded for each connection, and for all together: whoever
//! asks for much and reads nothing must neither fill the memory nor keep others from reading.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::{Buf, Bytes};
use http_body::{Body as HttpBody, Frame};
use little_raft_api::etcdserverpb::TxnRequest;
use little_raft_api::etcdserverpb::request_op::Request as Op;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, interval, timeout};
use tonic::Status;

use crate::status::too_many_requests;

/// The KiB that unread answers may take on one connection.
const CONNECTION_KIB: usize = 128 << 10;
/// The KiB that they may take on all connections together.
const ALL_KIB: usize = 1 << 20;
/// The KiB that a larger answer counts for. So there is room for others on its connection.
const LARGEST_KIB: usize = 96 << 10;
/// The KiB that the answer takes for a single key before its size is known.
const ONE_KEY_KIB: u32 = 256;
/// A larger answer for single keys also counts in the budget of all connections.
pub const SMALL_BYTES_MAX: u64 = 64 << 10;
/// Time that a request waits for the clients of other connections.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(30);
/// If others wait for memory, a client loses its answer after reading nothing for this time. It is long enough for one whose
/// machine, or ours, has much to do.
const STALLED: Duration = Duration::from_secs(10);
/// Time between two searches for such clients.
const STALLED_INTERVAL: Duration = Duration::from_millis(200);
/// An answer is handed over in pieces of this size. HTTP/2 asks for the next piece when the client has read enough.
const PIECE_BYTES: usize = 64 << 10;

/// The memory for unread answers on one connection.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    connection: Arc<Semaphore>,
    all: Arc<Shared>,
}

/// The memory that all connections share.
#[derive(Debug)]
struct Shared {
    free: Arc<Semaphore>,
    /// The answers that take some of it, oldest first.
    answers: Mutex<BTreeMap<u64, Arc<Slot>>>,
    next: AtomicU64,
}

/// The place of an answer. It is empty once the answer was given up.
type Slot = Mutex<Option<Answer>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MemoryBudget {
    /// Creates the budget of the first connection.
    pub fn new() -> Self {
        Self {
            connection: Arc::new(Semaphore::new(CONNECTION_KIB)),
            all: Arc::new(Shared {
                free: Arc::new(Semaphore::new(ALL_KIB)),
                answers: Mutex::default(),
                next: AtomicU64::new(0),
            }),
        }
    }

    /// Creates the budget of another connection.
    pub fn next(&self) -> Self {
        Self {
            connection: Arc::new(Semaphore::new(CONNECTION_KIB)),
            all: Arc::clone(&self.all),
        }
    }

    /// Takes memory for a small answer to a request for single keys. Waits until the client has read enough of earlier answers,
    /// but never for other clients.
    pub async fn take_for_keys(&self, kib: u32) -> MemoryPermit {
        let connection = match kib {
            0 => None,
            kib => Some(take(&self.connection, kib as usize).await),
        };
        MemoryPermit {
            connection,
            ..MemoryPermit::default()
        }
    }

    /// Takes memory for an answer that is read already, and so must not wait.
    ///
    /// # Errors
    /// If the answer is large, and the memory is used up.
    pub fn take_at_once(&self, bytes: usize) -> Result<MemoryPermit, Status> {
        match bytes as u64 {
            ..=SMALL_BYTES_MAX => Ok(MemoryPermit::default()),
            bytes => self.try_take(bytes).ok_or_else(too_many_requests),
        }
    }

    /// Takes memory for an answer of so many bytes, unless it would have to wait.
    pub fn try_take(&self, bytes: u64) -> Option<MemoryPermit> {
        let kib = kib(bytes) as u32;
        let connection = Arc::clone(&self.connection).try_acquire_many_owned(kib);
        let shared = Arc::clone(&self.all.free).try_acquire_many_owned(kib);
        Some(MemoryPermit {
            connection: Some(connection.ok()?),
            shared: Some((shared.ok()?, Arc::clone(&self.all))),
            is_for_stream: false,
        })
    }

    /// Does the same, but waits until clients have read enough.
    ///
    /// # Errors
    /// If clients of other connections need too long for that.
    pub async fn take(&self, bytes: u64) -> Result<MemoryPermit, Status> {
        let connection = take(&self.connection, kib(bytes)).await;
        let shared = timeout(OTHERS_TIMEOUT, self.all.take(kib(bytes))).await;
        let shared = shared.map_err(|_| too_many_requests())?;
        Ok(MemoryPermit {
            connection: Some(connection),
            shared: Some((shared, Arc::clone(&self.all))),
            is_for_stream: false,
        })
    }
}

impl Shared {
    /// Waits until enough memory is free. Meanwhile, clients that don't read lose their answers.
    async fn take(&self, kib: usize) -> OwnedSemaphorePermit {
        let mut permit = std::pin::pin!(take(&self.free, kib));
        let mut searches = interval(STALLED_INTERVAL);
        loop {
            tokio::select! {
                permit = &mut permit => return permit,
                _ = searches.tick() => self.give_up_stalled(kib),
            }
        }
    }

    /// Gives up the oldest answers that nobody reads, until `kib` KiB are free.
    fn give_up_stalled(&self, kib: usize) {
        let (answers, mut freed) = (lock(&self.answers), 0);
        for slot in answers.values() {
            if freed >= kib {
                return;
            }
            let mut slot = lock(slot);
            if let Some(answer) = slot.take_if(|answer| answer.is_stalled()) {
                freed += answer.permit.kib();
            }
        }
    }
}

fn kib(bytes: u64) -> usize {
    LARGEST_KIB.min((bytes >> 10) as usize + 1)
}

async fn take(budget: &Arc<Semaphore>, kib: usize) -> OwnedSemaphorePermit {
    let permit = Arc::clone(budget).acquire_many_owned(kib as u32);
    permit.await.expect("nobody closes it")
}

/// Returns the KiB to take for a single key, if the answer has it.
pub fn key_kib(has_key: bool) -> u32 {
    if has_key { ONE_KEY_KIB } else { 0 }
}

/// Returns the KiB to take for the keys of a range, if the answer has them. Returns `None` for more than a single key: the store
/// knows their size.
pub fn range_kib(has_keys: bool, range_end: &[u8]) -> Option<u32> {
    (!has_keys || range_end.is_empty()).then(|| key_kib(has_keys))
}

/// Does the same for the answer to a transaction.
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

/// The memory that an answer takes until it is sent or dropped.
#[derive(Debug, Default)]
pub struct MemoryPermit {
    connection: Option<OwnedSemaphorePermit>,
    shared: Option<(OwnedSemaphorePermit, Arc<Shared>)>,
    is_for_stream: bool,
}

impl MemoryPermit {
    /// Keeps all of this memory after a small piece of a stream, since the next piece may be large.
    pub fn for_stream(self) -> Self {
        Self {
            is_for_stream: true,
            ..self
        }
    }

    /// Adds this permit to the answer, for [`hold`].
    pub fn until_read<T>(self, answer: T) -> tonic::Response<T> {
        let mut response = tonic::Response::new(answer);
        if self.connection.is_some() {
            response.extensions_mut().insert(Arc::new(self));
        }
        response
    }

    fn kib(&self) -> usize {
        let connection = self.connection.as_ref();
        connection.map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Returns whether this permit covers an answer of so many bytes.
    pub fn suffices(&self, bytes: u64) -> bool {
        self.kib() >= kib(bytes)
    }

    /// Takes as much as the answer needs, if there is as much: the answer exists already.
    fn resize(&mut self, bytes: usize) {
        let least = if self.is_for_stream { self.kib() } else { 0 };
        let kib = kib(bytes as u64).max(least);
        let shared = self.shared.as_mut().map(|(permit, _)| permit);
        for permit in self.connection.iter_mut().chain(shared) {
            let now = permit.num_permits();
            let budget = Arc::clone(permit.semaphore());
            let more = kib.saturating_sub(now).min(budget.available_permits());
            if let Ok(more) = budget.try_acquire_many_owned(more as u32) {
                permit.merge(more);
            }
            drop(permit.split(now.saturating_sub(kib)));
        }
    }
}

/// Keeps the permit of an answer until its body is sent or dropped.
pub fn hold(mut response: Response) -> Response {
    let permit = response.extensions_mut().remove::<Arc<MemoryPermit>>();
    match permit.and_then(Arc::into_inner) {
        Some(permit) => response.map(|body| Body::new(Held::new(body, permit))),
        None => response,
    }
}

/// An answer that its client hasn't read to the end.
#[derive(Debug)]
struct Answer {
    body: Body,
    /// The part that is encoded and not yet handed over.
    rest: Bytes,
    permit: MemoryPermit,
    /// Since when it has waited for the client, unless the client waits for it.
    idle_since: Option<Instant>,
}

impl Answer {
    fn is_stalled(&self) -> bool {
        self.idle_since
            .is_some_and(|since| since.elapsed() > STALLED)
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
                // An answer is one message, or a piece of a stream, and tonic encodes it at once.
                Ok(data) => {
                    self.permit.resize(data.len());
                    self.rest = data;
                }
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        // HTTP/2 keeps a piece until the client reads it. A slice would keep the whole answer in memory, also after it was given up.
        let piece = Bytes::copy_from_slice(&self.rest[..self.rest.len().min(PIECE_BYTES)]);
        self.rest.advance(piece.len());
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }
}

/// The body of an answer.
struct Held {
    slot: Arc<Slot>,
    /// Where others find it, and its number there.
    shared: Option<(Arc<Shared>, u64)>,
}

impl Held {
    fn new(body: Body, permit: MemoryPermit) -> Self {
        let shared = permit.shared.as_ref().map(|(_, shared)| Arc::clone(shared));
        let slot = Arc::new(Mutex::new(Some(Answer {
            body,
            rest: Bytes::new(),
            permit,
            idle_since: Some(Instant::now()),
        })));
        let shared = shared.map(|shared| {
            let number = shared.next.fetch_add(1, Ordering::Relaxed);
            lock(&shared.answers).insert(number, Arc::clone(&slot));
            (shared, number)
        });
        Self { slot, shared }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Some((shared, number)) = &self.shared {
            lock(&shared.answers).remove(number);
        }
    }
}

impl HttpBody for Held {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut slot = lock(&self.slot);
        let Some(answer) = &mut *slot else {
            let error =
                axum::Error::new("the answer was given up, because its client read nothing");
            return Poll::Ready(Some(Err(error)));
        };
        let polled = answer.poll_frame(context);
        answer.idle_since = polled.is_ready().then(Instant::now);
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the body of an answer of so many bytes. Nobody has asked for it yet.
    fn held(permit: MemoryPermit, bytes: u64) -> Body {
        let mut response = Response::new(Body::from(vec![0; bytes as usize]));
        response.extensions_mut().insert(Arc::new(permit));
        hold(response).into_body()
    }

    /// Returns the size of the next piece.
    async fn read(body: &mut Body) -> Option<Result<usize, axum::Error>> {
        let frame =
            std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await?;
        Some(frame.map(|frame| frame.data_ref().map_or(0, Bytes::len)))
    }

    #[tokio::test]
    async fn many_answers_fit_at_once_and_all_together_have_a_bound() {
        let first = MemoryBudget::new();
        let connections: Vec<MemoryBudget> = (0..2000).map(|_| first.next()).collect();
        let permit = connections
            .iter()
            .map_while(|budget| budget.try_take(MIB - 1));
        let permit: Vec<MemoryPermit> = permit.collect();
        assert_eq!(permit.len(), ALL_KIB / 1024);
        assert!(first.try_take(0).is_none());
        first.take_for_keys(ONE_KEY_KIB).await;
    }

    #[tokio::test]
    async fn an_unread_piece_keeps_no_more_of_its_answer_in_memory() {
        let answer = Bytes::from(vec![0; MIB as usize]);
        let permit = MemoryBudget::new().try_take(MIB).expect("all is free");
        let mut body = Held::new(Body::from(answer.clone()), permit);
        let piece = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        drop(body);
        assert!(answer.is_unique());
        assert!(matches!(piece, Some(Ok(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_read_nothing_lose_their_answers_to_those_who_wait() {
        let (first, begun) = (MemoryBudget::new(), Instant::now());
        let permit = first.next().try_take(64 * MIB - 1);
        let mut slow = held(permit.expect("all is free"), 32 * MIB);
        let mut bodies = Vec::new();
        while let Some(permit) = first.next().try_take(64 * MIB - 1) {
            bodies.push(held(permit, MIB));
        }
        // The oldest one is read a little all the time.
        let reading = async {
            loop {
                assert!(read(&mut slow).await.expect("there is more").is_ok());
                tokio::time::sleep(STALLED / 10).await;
            }
        };
        let waits = first.next();
        tokio::select! {
            permit = waits.take(64 * MIB - 1) => drop(permit.expect("memory is free now")),
            () = reading => unreachable!("it reads until the end"),
        }
        assert!(begun.elapsed() > STALLED, "everybody has some time");
        assert!(read(&mut slow).await.expect("there is more").is_ok());
        assert!(read(&mut bodies[0]).await.expect("it is told").is_err());
        // No more are given up than needed.
        let last = bodies.last_mut().expect("there are many");
        assert!(read(last).await.expect("there is more").is_ok());
    }
}
