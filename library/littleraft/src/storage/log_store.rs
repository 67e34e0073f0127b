//! A replica's only access to its log, which decides how that is synced, and where its worker may
//! block.

use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use littleraft_core::{Identity, Write};
use littleraft_wal::{Appended, Disk, Error as WalError, Options, RecoveredLog, Wal};

use crate::runtime::host::{Host, Work};

/// The outcome of an operation on a [`LogStore`].
pub type Stored<'a, T> = BoxFuture<'a, Result<T, WalError>>;

/// The log of a replica that is not running. By default, it needs only its own files.
pub trait LogSource: Send + Sync {
    /// See [`Wal::open`].
    ///
    /// # Errors
    ///
    /// The same as there.
    fn open(
        &self,
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
        new: &Identity,
    ) -> Result<(Wal, RecoveredLog), WalError> {
        Wal::open(disk, dir, options, new)
    }

    /// Makes the directory of the closed log complete, so that a repair can read or move it.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails.
    fn complete(&self, _dir: &Path) -> Result<(), WalError> {
        Ok(())
    }

    /// Turns the open log into the store of a running member.
    fn store(&self, wal: Wal, host: Arc<dyn Host>) -> Box<dyn LogStore> {
        Box::new(OwnLog { wal, host })
    }
}

/// The default [`LogSource`].
pub(crate) struct OwnFiles;

impl LogSource for OwnFiles {}

/// The log of a running member.
pub trait LogStore: Send {
    /// Makes the writes durable, as [`Wal::append`] does. They `may_share` a file with other logs
    /// only if the cluster could repair this replica after the loss of that file.
    fn append<'a>(&'a mut self, writes: &'a [&'a Write], may_share: bool) -> Stored<'a, Appended>;

    /// Waits until the caller is on a thread that it may block, and returns the files of the log.
    /// That holds until it next waits.
    fn files(&mut self) -> BoxFuture<'_, &mut Wal>;

    /// Prepares a periodic checkpoint, and fails if the log has been closed.
    fn checkpoint(&mut self) -> Stored<'_, ()>;

    /// Makes the data directory complete, and records the end of the log.
    fn close(&mut self) -> Stored<'_, ()>;
}

/// A log that syncs its own files, on a thread of its own.
struct OwnLog {
    wal: Wal,
    host: Arc<dyn Host>,
}

impl LogStore for OwnLog {
    fn append<'a>(&'a mut self, writes: &'a [&'a Write], _: bool) -> Stored<'a, Appended> {
        self.host.take_time_for(Work::Sync).map(|()| self.wal.append(writes)).boxed()
    }

    fn files(&mut self) -> BoxFuture<'_, &mut Wal> {
        async { &mut self.wal }.boxed()
    }

    fn checkpoint(&mut self) -> Stored<'_, ()> {
        async { self.wal.append(&[]).map(drop) }.boxed()
    }

    fn close(&mut self) -> Stored<'_, ()> {
        async { self.wal.checkpoint() }.boxed()
    }
}
