//! The log of a group, which runs on a Raft thread and uses the journal while it is busy.
//!
//! Joining and leaving take several fsyncs, and a corrupt journal makes all of its logs corrupt, so
//! an idle log stays out.

use std::mem;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use littleraft::internal::{Host, LogStore, Stored, Work, yield_now};
use littleraft_core::Write;
use littleraft_wal::{Appended, Error as WalError, Journal, Wal};

use crate::platform::RequestBlocking;

/// The number of appends after which a log joins, unless it is idle for a checkpoint interval. An
/// election and the creation of a group take fewer.
const JOIN_APPENDS: u32 = 8;

pub(super) struct GroupLog {
    /// Only non-blocking operations may bypass [`LogStore::files`].
    wal: Wal,
    journal: Option<Arc<Journal>>,
    host: Arc<dyn Host>,
    request_blocking: RequestBlocking,
    /// The number of appends since the log was last idle, or could not share.
    appends: u32,
    has_appended_since_checkpoint: bool,
}

impl GroupLog {
    pub(super) fn new(
        wal: Wal,
        journal: Option<Arc<Journal>>,
        host: Arc<dyn Host>,
        request_blocking: RequestBlocking,
    ) -> Self {
        let (appends, has_appended_since_checkpoint) = (0, false);
        Self { wal, journal, host, request_blocking, appends, has_appended_since_checkpoint }
    }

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
            self.wal.append_shared(writes, before_blocking).await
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

    /// After a failure, the mark stays, and the host removes it before it opens the log again.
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
