//! Reads the log of a stopped replica.

use std::path::Path;
use std::sync::Arc;

use littleraft_wal::{Disk, Error, MarkedLog, OfflineWal, Options, StoredJournal};

/// The journal of a host, relative to the data directory of one of its groups.
const JOURNAL: &str = "../../../journal";

/// Like [`OfflineWal::read`], but first completes the log of a group whose host has crashed, as the
/// next start of that host would.
pub(crate) fn read_log(disk: Arc<dyn Disk>, dir: &Path) -> Result<Option<OfflineWal>, Error> {
    if let Some(log) = MarkedLog::open(&*disk, dir)?
        && let Some(journal) = StoredJournal::read(disk.clone(), &dir.join(JOURNAL))?
    {
        log.replay(&journal)?;
    }
    OfflineWal::read(disk, dir, Options::default())
}
