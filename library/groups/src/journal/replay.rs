//! Makes all data directories of a host complete without its journal, and removes that.

use std::path::PathBuf;
use std::thread;

use littleraft::internal::Host;
use littleraft_wal::{Error as WalError, MarkedLog, StoredJournal};

use super::Logs;
use crate::directory::Directory;
use crate::error::Error;

/// The number of logs that wait for the disk at a time.
const THREADS: usize = 16;

/// Replays the journal, which must not be running. It is removed only once no log needs it.
pub(super) fn replay(directory: &Directory, logs: Logs, host: &dyn Host) -> Result<(), Error> {
    if !directory.has_journal()? {
        return Ok(());
    }
    let (disk, dir) = (directory.disk(), directory.journal_dir());
    let mut logs = logs(directory)?;
    // An unreadable log may have a mark.
    logs.retain(|log| !matches!(MarkedLog::open(&**disk, log), Ok(None)));
    if logs.is_empty() {
        return directory.remove_journal();
    }
    let journal = match StoredJournal::read(disk.clone(), &dir) {
        Ok(Some(journal)) => journal,
        Ok(None) => return directory.remove_journal(),
        Err(WalError::Corrupt(corruption)) => {
            let kept = directory.keep_journal()?;
            let kept = kept.display();
            tracing::error!(
                "{corruption}; the journal is now in {kept}, and its groups need a repair"
            );
            return Ok(());
        }
        Err(error) => {
            tracing::error!("if the journal stays unreadable, move it aside to repair its groups");
            return Err(Error::log("read", &dir, error));
        }
    };
    for_each(&logs, host, |dir| {
        let replayed = MarkedLog::open(&**disk, dir)
            .and_then(|log| log.map_or(Ok(()), |log| log.replay(&journal)));
        replayed.map_err(|error| Error::log("replay the journal into", dir, error))
    })?;
    directory.remove_journal()
}

/// Calls `action` for all logs, even if it fails for some, and returns the first error.
fn for_each(
    logs: &[PathBuf],
    host: &dyn Host,
    action: impl Fn(&PathBuf) -> Result<(), Error> + Sync,
) -> Result<(), Error> {
    let run = |logs: &[PathBuf]| logs.iter().map(&action).fold(Ok(()), Result::and);
    if !host.has_threads() {
        return run(logs);
    }
    thread::scope(|scope| {
        let spawn = |logs| thread::Builder::new().spawn_scoped(scope, move || run(logs));
        let threads: Vec<_> = logs.chunks(logs.len().div_ceil(THREADS)).map(spawn).collect();
        threads.into_iter().try_for_each(|thread| {
            let thread = thread.map_err(|error| Error::io("cannot spawn a thread", error))?;
            thread.join().expect("replay should not panic")
        })
    })
}
