//! The events of the store, for streams. However many streams read at once, they hold up no other reads, and their answers take
//! a bounded amount of memory.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

use crate::status::{refused, too_much_unread};
use crate::store::{Events, Reader, Refusal, Wanted};
use crate::work::offload;

/// The most streams that read old events from the disk at once. Each takes a thread, and other reads need threads, too.
const TURNS: usize = 4;
/// A stream that is fewer revisions behind than this is nearly up to date.
const NEAR: i64 = 64;
/// The KiB that large answers may take until their clients have them. All other answers are smaller than a page.
const LARGE_KIB: usize = 512 << 10;
/// Time that a large answer waits for the clients of others.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads events.
pub struct Source {
    reader: Reader,
    /// The turns of streams that are far behind. Those that are nearly up to date have turns of their own: else the writing of a
    /// few new events to the disk would put them behind thousands of others.
    far: Semaphore,
    near: Semaphore,
    large: Arc<Semaphore>,
}

/// The memory that a large answer takes until it is dropped.
pub type WatchMemoryPermit = Option<OwnedSemaphorePermit>;

impl Source {
    /// Creates a source of the events of this store.
    pub fn new(reader: Reader) -> Self {
        Self {
            reader,
            far: Semaphore::new(TURNS),
            near: Semaphore::new(TURNS),
            large: Arc::new(Semaphore::new(LARGE_KIB)),
        }
    }

    /// Reads the next events of a client. Returns `None` if they are compacted.
    ///
    /// # Errors
    /// If the store is damaged, or clients leave too many large answers unread.
    pub async fn next(
        &self,
        wanted: &Wanted,
        from: i64,
    ) -> Result<Option<(Events, WatchMemoryPermit)>, Status> {
        let events = self.in_turn(wanted, from, false).await?;
        let Some(bytes) = events.as_ref().map(|events| events.left_out_bytes) else {
            return Ok(None);
        };
        if bytes == 0 {
            return Ok(events.map(|events| (events, None)));
        }
        let memory = self.take_memory(bytes).await?;
        let events = self.in_turn(wanted, from, true).await?;
        Ok(events.map(|events| (events, Some(memory))))
    }

    async fn take_memory(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Status> {
        let kib = (bytes >> 10).min(LARGE_KIB) as u32;
        let memory = Arc::clone(&self.large).acquire_many_owned(kib);
        let memory = timeout(OTHERS_TIMEOUT, memory).await;
        let memory = memory.map_err(|_| too_much_unread())?;
        Ok(memory.expect("nobody closes it"))
    }

    async fn in_turn(
        &self,
        wanted: &Wanted,
        from: i64,
        may_be_large: bool,
    ) -> Result<Option<Events>, Status> {
        let turns = match self.reader.revision() - from {
            ..NEAR => &self.near,
            _ => &self.far,
        };
        let is_short = self.reader.is_short(wanted, from);
        let _turn = match is_short {
            true => None,
            false => Some(turns.acquire().await.expect("nobody closes it")),
        };
        self.page(wanted, from, may_be_large, is_short).await
    }

    /// Reads events at once. Returns `None` if they are compacted. Leaves out a first revision that is larger than a page,
    /// unless `may_be_large` is set.
    ///
    /// # Errors
    /// If the store is damaged.
    pub async fn read(
        &self,
        wanted: &Wanted,
        from: i64,
        may_be_large: bool,
    ) -> Result<Option<Events>, Status> {
        let is_short = self.reader.is_short(wanted, from);
        self.page(wanted, from, may_be_large, is_short).await
    }

    async fn page(
        &self,
        wanted: &Wanted,
        from: i64,
        may_be_large: bool,
        is_short: bool,
    ) -> Result<Option<Events>, Status> {
        let (reader, wanted) = (self.reader.clone(), wanted.clone());
        let read = move || match reader.events(&wanted, from, may_be_large) {
            Ok(events) => Ok(Some(events)),
            Err(Refusal::Compacted) => Ok(None),
            Err(refusal) => Err(refusal),
        };
        match is_short {
            true => read().map_err(refused),
            false => offload(read).await,
        }
    }
}
