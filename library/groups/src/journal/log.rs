//! The log of a group, which runs on a Raft thread and uses the journal while it is busy.
//!
//! Joining and leaving take several fsyncs, and a corrupt journal makes all of its logs corrupt, so
//! an idle log stays out.

use std::mem;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use littleraft::internal::{Host, LogSource, LogStore, Stored, Work, yield_now};
use littleraft_core::{Identity, Write};
use littleraft_wal::{Appended, Disk, Error as WalError, Journal, Options, RecoveredLog, Wal};

use crate::platform::RequestBlocking;
use crate::reserve::{Purpose, Reserve};

/// The number of appends after which a log joins, unless it is idle for a checkpoint interval. An
/// election and the creation of a group take fewer.
const JOIN_APPENDS: u32 = 8;

/// The reserve of the host, and the id of the group.
pub(crate) type GroupReserve = (Arc<Reserve>, u64);

pub(super) struct GroupSource {
    pub(super) journal: Option<Arc<Journal>>,
    pub(super) request_blocking: RequestBlocking,
    pub(super) reserve: Option<GroupReserve>,
}

impl LogSource for GroupSource {
    fn open(
        &self,
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
        new: &Identity,
    ) -> Result<(Wal, RecoveredLog), WalError> {
        match &self.journal {
            Some(journal) => journal.open_log(disk, dir, options, new),
            None => Wal::open(disk, dir, options, new),
        }
    }

    fn complete(&self, dir: &Path) -> Result<(), WalError> {
        self.journal.as_ref().map_or(Ok(()), |journal| journal.release(dir))
    }

    fn store(&self, wal: Wal, host: Arc<dyn Host>) -> Box<dyn LogStore> {
        Box::new(GroupLog {
            appends: if wal.is_in_journal() { JOIN_APPENDS } else { 0 },
            has_appended_since_checkpoint: false,
            wal,
            journal: self.journal.clone(),
            host,
            request_blocking: self.request_blocking.clone(),
            reserve: self.reserve.clone(),
        })
    }
}

struct GroupLog {
    /// Only non-blocking operations may bypass [`LogStore::files`].
    wal: Wal,
    journal: Option<Arc<Journal>>,
    host: Arc<dyn Host>,
    request_blocking: RequestBlocking,
    reserve: Option<GroupReserve>,
    /// The number of appends since the log was last idle, or could not share.
    appends: u32,
    has_appended_since_checkpoint: bool,
}

impl GroupLog {
    /// Joins or leaves the journal, if the number of appends requires that.
    async fn follow_load(&mut self) -> Result<(), WalError> {
        let usable = self.journal.as_ref().filter(|journal| !journal.is_closed());
        match (usable.filter(|_| self.appends >= JOIN_APPENDS).cloned(), self.wal.is_in_journal()) {
            (Some(journal), false) => self.files().await.join_journal(journal),
            (None, true) => self.files().await.leave_journal(),
            _ => Ok(()),
        }
    }
}

impl LogStore for GroupLog {
    fn append<'a>(&'a mut self, writes: &'a [&'a Write], may_share: bool) -> Stored<'a, Appended> {
        Box::pin(async move {
            self.appends = if may_share { self.appends.saturating_add(1) } else { 0 };
            self.has_appended_since_checkpoint = true;
            if (self.appends >= JOIN_APPENDS) != self.wal.is_in_journal() {
                self.follow_load().await?;
            }
            let before_blocking = async {
                self.host.take_time_for(Work::Sync).await;
                leave_raft_thread(&self.request_blocking).await;
            };
            let is_full = |error: &WalError| matches!(error, WalError::NoSpace { .. });
            match (self.wal.append_shared(writes, before_blocking).await, &self.reserve) {
                // The log has left its Raft thread for that attempt.
                (Err(error), Some((reserve, group)))
                    if is_full(&error) && reserve.expects_deletion(*group) =>
                {
                    reserve.spend(Purpose::Commit, || self.wal.append_urgently(writes), is_full)
                }
                (appended, _) => appended,
            }
        })
    }

    fn files(&mut self) -> BoxFuture<'_, &mut Wal> {
        leave_raft_thread(&self.request_blocking).map(|()| &mut self.wal).boxed()
    }

    fn checkpoint(&mut self) -> Stored<'_, ()> {
        Box::pin(async {
            if !mem::take(&mut self.has_appended_since_checkpoint) {
                self.appends = 0;
            }
            self.follow_load().await?;
            self.wal.append(&[]).map(drop)
        })
    }

    /// After a failure, the mark stays, until the log is opened again or repaired.
    fn close(&mut self) -> Stored<'_, ()> {
        self.files().map(|wal| wal.leave_journal().and_then(|()| wal.checkpoint())).boxed()
    }
}

/// Continues on a thread that the log may block until it next waits.
async fn leave_raft_thread(request_blocking: &RequestBlocking) {
    if request_blocking() {
        yield_now().await;
    }
}
