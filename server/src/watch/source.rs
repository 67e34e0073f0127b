//! Reads events from the store for watch streams. Concurrency and response memory are limited, so
//! that even a large number of watch streams cannot starve other reads.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

use crate::status::{rejected, too_much_unread};
use crate::store::{EventFilter, Events, Reader, Rejection};
use crate::work::offload;

/// The maximum number of streams that read old events from disk concurrently. Each such stream
/// occupies a thread of the blocking pool, which also serves other reads.
const CONCURRENCY: usize = 4;
/// A stream that lags by fewer revisions than this is nearly up to date.
const NEAR: i64 = 64;
/// The memory limit for undelivered large responses, in KiB. A response is large if it exceeds the
/// normal batch size.
const LARGE_KIB: usize = 512 << 10;
/// How long a large response waits for other clients to release memory.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// A rate-limited reader of events.
pub struct Source {
    reader: Reader,
    /// Permits for streams that lag far behind. Streams that are nearly up to date use separate
    /// permits, so that they do not have to queue behind thousands of lagging streams when they
    /// read recent events that have already been flushed to disk.
    far: Semaphore,
    near: Semaphore,
    large: Arc<Semaphore>,
}

/// A memory reservation for a large response, released on drop.
pub type WatchMemoryPermit = Option<OwnedSemaphorePermit>;

impl Source {
    /// Creates an event source for a store.
    pub fn new(reader: Reader) -> Self {
        Self {
            reader,
            far: Semaphore::new(CONCURRENCY),
            near: Semaphore::new(CONCURRENCY),
            large: Arc::new(Semaphore::new(LARGE_KIB)),
        }
    }

    /// Reads a client's next events. Returns `None` if they have been compacted.
    ///
    /// # Errors
    ///
    /// Returns an error if the store is corrupt or too many large responses are unread.
    pub async fn next(
        &self,
        filter: &EventFilter,
        from: i64,
    ) -> Result<Option<(Events, WatchMemoryPermit)>, Status> {
        let events = self.read_with_permit(filter, from, false).await?;
        let Some(bytes) = events.as_ref().map(|events| events.omitted_bytes) else {
            return Ok(None);
        };
        if bytes == 0 {
            return Ok(events.map(|events| (events, None)));
        }
        let memory = self.take_memory(bytes).await?;
        let events = self.read_with_permit(filter, from, true).await?;
        Ok(events.map(|events| (events, Some(memory))))
    }

    async fn take_memory(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Status> {
        let kib = (bytes >> 10).min(LARGE_KIB) as u32;
        let memory = Arc::clone(&self.large).acquire_many_owned(kib);
        let memory = timeout(ACQUIRE_TIMEOUT, memory).await;
        let memory = memory.map_err(|_| too_much_unread())?;
        Ok(memory.expect("semaphore should never be closed"))
    }

    async fn read_with_permit(
        &self,
        filter: &EventFilter,
        from: i64,
        may_be_large: bool,
    ) -> Result<Option<Events>, Status> {
        let permits = match self.reader.revision() - from {
            ..NEAR => &self.near,
            _ => &self.far,
        };
        let is_short = self.reader.is_short(filter, from);
        let _permit = if is_short {
            None
        } else {
            Some(permits.acquire().await.expect("semaphore should never be closed"))
        };
        self.read_batch(filter, from, may_be_large, is_short).await
    }

    /// Reads events without waiting for a permit. Returns `None` if the events have been compacted.
    /// If the first revision alone exceeds the batch size, that revision is omitted unless
    /// `may_be_large` is set.
    ///
    /// # Errors
    ///
    /// Returns an error if the store is corrupt.
    pub async fn read(
        &self,
        filter: &EventFilter,
        from: i64,
        may_be_large: bool,
    ) -> Result<Option<Events>, Status> {
        let is_short = self.reader.is_short(filter, from);
        self.read_batch(filter, from, may_be_large, is_short).await
    }

    async fn read_batch(
        &self,
        filter: &EventFilter,
        from: i64,
        may_be_large: bool,
        is_short: bool,
    ) -> Result<Option<Events>, Status> {
        let reader = self.reader.clone();
        let filter = filter.clone();
        let read = move || match reader.events(&filter, from, may_be_large) {
            Ok(events) => Ok(Some(events)),
            Err(Rejection::Compacted) => Ok(None),
            Err(rejection) => Err(rejection),
        };
        if is_short { read().map_err(rejected) } else { offload(read).await }
    }
}
